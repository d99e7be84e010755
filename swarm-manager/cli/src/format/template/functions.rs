//! The functions that Docker's client adds to those of Go's templates.

use serde_json::Value;
use swarm_go::template::{Functions, is_hidden, show};

use crate::format::json;

const NAMES: &[&str] = &[
    "json", "split", "join", "title", "lower", "upper", "pad", "truncate",
];

/// Docker's additions.
#[derive(Debug, Clone, Copy)]
pub(super) struct DockerFunctions;

impl Functions for DockerFunctions {
    fn has(&self, name: &str) -> bool {
        NAMES.contains(&name)
    }

    fn call(&self, name: &str, args: &[Value]) -> Result<Value, String> {
        Ok(match (name, args) {
            ("json", [value]) => json::compact(&public(value)).into(),
            ("split", [Value::String(text), Value::String(by)]) => text
                .split(by.as_str())
                .map(Value::from)
                .collect::<Vec<_>>()
                .into(),
            ("join", [Value::Array(list), Value::String(by)]) => {
                list.iter().map(show).collect::<Vec<_>>().join(by).into()
            }
            ("title", [Value::String(text)]) => title(text).into(),
            ("lower", [Value::String(text)]) => text.to_lowercase().into(),
            ("upper", [Value::String(text)]) => text.to_uppercase().into(),
            ("pad", [Value::String(text), before, after]) => pad(text, before, after)?.into(),
            ("truncate", [Value::String(text), length]) => truncate(text, length)?.into(),
            _ => return Err(format!("wrong number or type of args for {name}")),
        })
    }
}

/// The value without the members that are for templates alone.
fn public(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            let kept = map.iter().filter(|(key, _)| !is_hidden(key));
            kept.map(|(key, inner)| (key.clone(), public(inner)))
                .collect()
        }
        Value::Array(items) => items.iter().map(public).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value.clone(),
    }
}

fn title(text: &str) -> String {
    let mut start = true;
    let word = |letter: char| {
        let shown: String = if start {
            letter.to_uppercase().collect()
        } else {
            letter.to_string()
        };
        start = !letter.is_alphanumeric() && letter != '_' && letter != '\'';
        shown
    };
    text.chars().map(word).collect()
}

fn whole(value: &Value) -> Option<usize> {
    value.as_u64().and_then(|n| usize::try_from(n).ok())
}

fn pad(text: &str, before: &Value, after: &Value) -> Result<String, String> {
    if text.is_empty() {
        return Ok(String::new());
    }
    let count = |value: &Value| whole(value).filter(|n| *n < 10_000).ok_or("pad: bad width");
    Ok(format!(
        "{}{text}{}",
        " ".repeat(count(before)?),
        " ".repeat(count(after)?)
    ))
}

fn truncate(text: &str, length: &Value) -> Result<String, String> {
    let length = whole(length).ok_or("truncate: bad length")?;
    Ok(text.get(..length).unwrap_or(text).to_owned())
}
