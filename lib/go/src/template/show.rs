//! How Go's templates print values, and which values count as true.

use alloc::{
    borrow::ToOwned,
    format,
    string::{String, ToString},
    vec::Vec,
};

use serde_json::Value;

use super::{ABSENT, is_hidden};

/// A value as `{{.}}` prints it.
pub fn show(value: &Value) -> String {
    if value.is_null() {
        "<no value>".to_owned()
    } else {
        nested(value)
    }
}

/// A value inside another one.
fn nested(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".to_owned(),
        Value::Bool(on) => on.to_string(),
        Value::Number(number) => number.to_string(),
        Value::String(text) => text.clone(),
        Value::Array(list) => {
            format!(
                "[{}]",
                list.iter().map(nested).collect::<Vec<_>>().join(" ")
            )
        }
        Value::Object(map) => {
            let mut pairs: Vec<_> = map.iter().filter(|(key, _)| !is_hidden(key)).collect();
            pairs.sort_by_key(|(key, _)| *key);
            let shown: Vec<String> = pairs
                .iter()
                .map(|(key, inner)| format!("{key}:{}", nested(inner)))
                .collect();
            format!("map[{}]", shown.join(" "))
        }
    }
}

/// Whether a value counts as true in `if`, `and`, `or`, `not`. An empty map is false, a structure
/// without anything in it is true.
pub(super) fn truth(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(on) => *on,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(map) => {
            let is_structure = map.get(ABSENT).is_some_and(Value::is_object);
            is_structure || map.keys().any(|key| !is_hidden(key))
        }
    }
}
