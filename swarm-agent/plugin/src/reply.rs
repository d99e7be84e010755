//! Judges a plugin's reply. An error is a status other than 200, or a member `Err` (`Error` for
//! IPAM) that is not empty.

use hyper::StatusCode;
use serde::de::DeserializeOwned;
use serde_json::{Deserializer, Map, Value};

/// Most bytes of a plugin's text in one of our errors.
const MAX_MESSAGE: usize = 1024;

/// What a call ends with, other than a result.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Unreachable(String),
    Broken(String),
    TimedOut,
    Invalid(String),
    Failed(StatusCode, String),
}

pub(crate) fn decode<R: DeserializeOwned>(status: StatusCode, body: &[u8]) -> Result<R, Fault> {
    let members = members(body);
    let error = members.as_ref().ok().and_then(error_in);
    if error.is_some() || status != StatusCode::OK {
        let text = error.unwrap_or_else(|| match String::from_utf8_lossy(body).trim() {
            "" => status.to_string(),
            text => text.to_owned(),
        });
        return Err(Fault::Failed(status, printable(&text)));
    }
    let reply = members.and_then(|it| serde_json::from_value(Value::Object(it)));
    reply.map_err(|error| Fault::Invalid(printable(&error.to_string())))
}

/// As Go's decoder does, this reads only the first value.
fn members(body: &[u8]) -> serde_json::Result<Map<String, Value>> {
    let mut values = Deserializer::from_slice(body).into_iter::<Option<Map<String, Value>>>();
    Ok(values.next().transpose()?.flatten().unwrap_or_default())
}

fn error_in(members: &Map<String, Value>) -> Option<String> {
    let is_error = |key: &str| key.eq_ignore_ascii_case("Err") || key.eq_ignore_ascii_case("Error");
    let errors = members
        .iter()
        .filter(|it| is_error(it.0) && !it.1.is_null());
    let text = |value: &Value| {
        value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned)
    };
    errors.map(|it| text(it.1)).find(|text| !text.is_empty())
}

/// One short line, because the text reaches logs, terminals and the status of tasks.
pub(crate) fn printable(text: &str) -> String {
    let start = &text[..text.floor_char_boundary(MAX_MESSAGE)];
    start.trim().replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use serde::de::IgnoredAny;

    use super::*;

    fn judged(status: u16, body: &str) -> Result<(), Fault> {
        decode::<IgnoredAny>(StatusCode::from_u16(status).unwrap(), body.as_bytes()).map(drop)
    }

    #[test]
    fn both_forms_of_error_are_the_plugins_own() {
        let long = "é".repeat(MAX_MESSAGE);
        for (status, body, text) in [
            (500, r#"{"Err":"no such volume"}"#, "no such volume"),
            (200, r#"{"Volume":7,"Err":"busy"}"#, "busy"),
            (200, r#"{"Err":"","error":"no pool"}"#, "no pool"),
            (200, r#"{"Err":{"Op":"open"}}"#, r#"{"Op":"open"}"#),
            (404, "404 page\nnot found\n", "404 page not found"),
            (503, "", "503 Service Unavailable"),
            (500, long.as_str(), &long[..MAX_MESSAGE]),
        ] {
            let expected = Fault::Failed(StatusCode::from_u16(status).unwrap(), text.to_owned());
            assert_eq!(judged(status, body), Err(expected), "{body}");
        }
    }

    #[test]
    fn a_success_is_an_object_or_nothing() {
        for body in ["", "null\n", "{}\n{}", r#"{"Err":""}"#, r#"{"Err":null}"#] {
            assert_eq!(judged(200, body), Ok(()), "{body}");
        }
        for body in ["<html>", "[]", "\"ok\"", r#"{"Err":"#] {
            assert!(
                matches!(judged(200, body), Err(Fault::Invalid(_))),
                "{body}"
            );
        }
    }
}
