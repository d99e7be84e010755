//! From a flag's text to the type of the field that it sets.

use super::Kind;
use crate::values::{go, shell};

/// A value of a request that one flag sets.
pub(crate) trait Field: Sized {
    /// Reads the flag's value.
    fn read(kind: Kind, text: &str) -> Result<Self, String>;
}

impl Field for String {
    fn read(_: Kind, text: &str) -> Result<Self, String> {
        Ok(text.to_owned())
    }
}

impl Field for bool {
    fn read(_: Kind, text: &str) -> Result<Self, String> {
        go::parse_bool(text)
    }
}

impl Field for i64 {
    fn read(kind: Kind, text: &str) -> Result<Self, String> {
        kind.number(text)
    }
}

impl Field for u16 {
    fn read(_: Kind, text: &str) -> Result<Self, String> {
        Self::try_from(go::parse_uint(text, 16)?).map_err(|error| error.to_string())
    }
}

impl Field for u64 {
    fn read(_: Kind, text: &str) -> Result<Self, String> {
        go::parse_uint(text, 64)
    }
}

impl Field for f64 {
    fn read(_: Kind, text: &str) -> Result<Self, String> {
        go::parse_float(text)
    }
}

/// Shell words.
impl Field for Vec<String> {
    fn read(_: Kind, text: &str) -> Result<Self, String> {
        shell::split(text)
    }
}

impl<T: Field> Field for Option<T> {
    fn read(kind: Kind, text: &str) -> Result<Self, String> {
        T::read(kind, text).map(Some)
    }
}
