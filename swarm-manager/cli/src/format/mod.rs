//! How values become what the user sees: tables, JSON, ages and sizes. No function here has
//! effects.

use std::fmt::{Arguments, Write as _};

pub(crate) mod escape;
pub(crate) mod human;
pub(crate) mod json;
pub(crate) mod natural;
pub(crate) mod table;
pub(crate) mod template;
pub(crate) mod text;
pub(crate) mod time;

/// Appends formatted text. Writing to a `String` cannot fail.
pub(crate) fn append(out: &mut String, text: Arguments<'_>) {
    out.write_fmt(text).unwrap_or_default();
}
