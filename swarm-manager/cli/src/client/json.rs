//! The JSON of responses and of the `filters` parameter.

use serde::de::DeserializeOwned;
use serde_json::Value;
use swarm_api::json;

use crate::error::CliError;

/// Reads a response, as a type of `swarm-api` or as the [`Value`] that the server sent.
pub(crate) fn decode<T: DeserializeOwned>(route: &str, text: &str) -> Result<T, CliError> {
    json::parse_response(text.as_bytes()).map_err(|refusal| CliError::json(route, refusal))
}

/// The path of the first member of `sent` that `kept` does not have, unless its value is the same
/// as none: `null`, `false`, zero, or an empty text or list.
pub(super) fn lost(sent: &Value, kept: &Value) -> Option<String> {
    match (sent, kept) {
        (Value::Object(sent), Value::Object(kept)) => sent.iter().find_map(|(name, value)| {
            let inner = match kept.get(name) {
                Some(kept) => lost(value, kept),
                None => (value.is_object() || !json::is_empty(value)).then(String::new),
            };
            inner.map(|inner| format!(".{name}{inner}"))
        }),
        (Value::Array(sent), Value::Array(kept)) => sent
            .iter()
            .zip(kept)
            .find_map(|(sent, kept)| lost(sent, kept)),
        _ => None,
    }
}

/// The `filters` parameter: `{"name":{"web":true}}`.
pub(crate) fn filters<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut map = std::collections::BTreeMap::<&str, std::collections::BTreeMap<&str, bool>>::new();
    for (name, value) in pairs {
        map.entry(name).or_default().insert(value, true);
    }
    serde_json::to_string(&map).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_member_that_would_be_lost_is_found() {
        let kept = json!({"A": {"B": 1}, "L": [{"X": 1}, {"X": 2}]});
        let find = |sent: Value| lost(&sent, &kept);
        assert_eq!(
            find(json!({"A": {"B": 1}, "New": null, "Off": false, "Few": []})),
            None
        );
        assert_eq!(
            find(json!({"A": {"B": 1, "C": "x"}})).as_deref(),
            Some(".A.C")
        );
        assert_eq!(
            find(json!({"L": [{"X": 1}, {"Y": 2}]})).as_deref(),
            Some(".L.Y")
        );
        // An object may mean something by being there, as the modes of a service do.
        assert_eq!(find(json!({"A": {"Mode": {}}})).as_deref(), Some(".A.Mode"));
    }
}
