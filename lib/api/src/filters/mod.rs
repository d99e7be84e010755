//! Filters of lists: their two JSON forms, the filters that each list supports, and the matching.
//!
//! An object must match every given filter. Of several values of one filter, one must match; of
//! several labels, all must match. Names and identifiers of swarm objects match by prefix.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use swarm_go::regexp;
use swarm_model::requests::has_label;
use swarm_model::types::Labels;

use crate::{HttpError, network::NetworkResource};

mod containers;
mod host;
mod swarm;

pub use containers::{CONTAINERS, ContainerFilters};
pub(crate) use host::time;
pub use host::{IMAGES, PRUNE, SEARCH, VOLUMES, image, prunable, search, volume};
pub use swarm::{FILES, NODES, SERVICES, ServiceFilters, TASKS, TaskFilters, file, node};

/// The values of one filter in both JSON forms.
#[derive(Deserialize)]
#[serde(untagged)]
enum Values {
    Set(BTreeMap<String, bool>),
    List(BTreeSet<String>),
}

/// The filters of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filters(BTreeMap<String, BTreeSet<String>>);

impl Filters {
    /// Parses the `filters` parameter: `{"k":{"v":true}}`, or the older form `{"k":["v"]}`. `known`
    /// contains the permitted filters.
    pub fn parse(text: Option<&str>, known: &[&str]) -> Result<Self, HttpError> {
        let filters = Self::parse_unchecked(text, known)?;
        for (kind, values) in &filters.0 {
            // Only lists of networks have types that are checked. Nothing happens to a kind of
            // object that does not exist.
            let is_event_type = kind == "type" && known == EVENTS;
            for value in values.iter().filter(|_| !is_event_type) {
                check_value(kind, value)?;
            }
        }
        Ok(filters)
    }

    /// The same for a caller that checks the values itself.
    pub(crate) fn parse_unchecked(text: Option<&str>, known: &[&str]) -> Result<Self, HttpError> {
        let text = text.unwrap_or_default();
        if text.is_empty() {
            return Ok(Self::default());
        }
        let kinds: BTreeMap<String, Values> =
            serde_json::from_str(text).map_err(|_| HttpError::invalid("invalid filter"))?;
        let mut filters = BTreeMap::new();
        for (kind, values) in kinds {
            if !known.contains(&kind.as_str()) {
                return Err(HttpError::invalid(format!("invalid filter '{kind}'")));
            }
            let values = match values {
                Values::Set(values) => values.into_keys().collect(),
                Values::List(values) => values,
            };
            filters.insert(kind, values);
        }
        Ok(Self(filters))
    }

    /// The values of a filter. `None` if it has none.
    pub fn values(&self, kind: &str) -> Option<impl Iterator<Item = &str>> {
        let values = self.0.get(kind).filter(|values| !values.is_empty())?;
        Some(values.iter().map(String::as_str))
    }

    /// Whether a value of the filter satisfies `test`. Also true if the filter has no values.
    pub(crate) fn any(&self, kind: &str, test: impl FnMut(&str) -> bool) -> bool {
        self.values(kind).is_none_or(|mut values| values.any(test))
    }

    /// Whether the text begins with a value of the filter.
    fn prefix(&self, kind: &str, text: &str) -> bool {
        self.any(kind, |value| text.starts_with(value))
    }

    /// Whether the text equals a value of the filter.
    pub(crate) fn exact(&self, kind: &str, text: &str) -> bool {
        self.any(kind, |value| value == text)
    }

    /// Whether a value of the filter, as a regular expression, matches a part of the text.
    fn pattern(&self, kind: &str, text: &str) -> bool {
        self.any(kind, |value| matches_pattern(value, text))
    }

    /// Whether the labels match all values of the filter, which have the form `k` or `k=v`.
    pub(crate) fn labels(&self, kind: &str, labels: &Labels) -> bool {
        self.values(kind)
            .is_none_or(|mut values| values.all(|value| has_label(labels, value)))
    }
}

/// An invalid expression matches only itself, as in Docker.
fn matches_pattern(pattern: &str, text: &str) -> bool {
    if !pattern.contains(|c| "\\.+*?()|[]{}^$".contains(c)) {
        return text.contains(pattern);
    }
    text == pattern || regexp::compile(pattern).is_some_and(|regex| regex.is_match(text))
}

/// Filters of `/networks`.
pub const NETWORKS: &[&str] = &["dangling", "driver", "id", "label", "name", "scope", "type"];

/// Whether a network matches. `in_use` says whether anything is attached to it.
pub fn network(filters: &Filters, network: &NetworkResource, in_use: bool) -> bool {
    let builtin = matches!(network.name.as_str(), "bridge" | "host" | "none");
    let no_labels = Labels::new();
    filters.exact("driver", &network.driver)
        && filters.pattern("id", &network.id)
        && filters.pattern("name", &network.name)
        && filters.exact("scope", &network.scope)
        && filters.labels("label", network.labels.as_ref().unwrap_or(&no_labels))
        && filters.any("type", |value| (value == "builtin") == builtin)
        && filters.any("dangling", |value| {
            matches!(value, "true" | "1") != (in_use || builtin)
        })
}

/// Filters of `/events`. Docker has no events of tasks.
pub const EVENTS: &[&str] = &[
    "config",
    "container",
    "daemon",
    "event",
    "image",
    "label",
    "network",
    "node",
    "plugin",
    "scope",
    "secret",
    "service",
    "task",
    "type",
    "volume",
];

/// Fails if the filter does not permit the value. The check does not depend on the listed objects.
/// Docker has a different message for each filter.
fn check_value(kind: &str, value: &str) -> Result<(), HttpError> {
    let is_flag = matches!(value, "true" | "false" | "1" | "0");
    let one_of = |what: &str, permitted: &str| {
        let text = format!(
            "invalid filter '{kind}={value}': invalid value for {what} ({value}): must be one of {permitted}"
        );
        (permitted.split(", ").any(|word| word == value), text)
    };
    let (is_permitted, message) = match kind {
        "role" | "membership" => (
            matches!(
                (kind, value),
                ("role", "worker" | "manager") | ("membership", "accepted" | "pending")
            ),
            format!("Invalid {kind} filter: '{value}'"),
        ),
        "type" => (
            matches!(value, "custom" | "builtin"),
            format!("invalid filter: '{kind}'='{value}'"),
        ),
        "dangling" => (
            is_flag,
            format!(
                "invalid value for filter '{kind}', must be \"true\" (or \"1\"), or \"false\" (or \"0\")"
            ),
        ),
        "is-task" => (is_flag, format!("invalid filter '{kind}=[{value}]'")),
        "status" => one_of(
            "state",
            "created, running, paused, restarting, removing, exited, dead",
        ),
        "health" => one_of("health", "none, starting, healthy, unhealthy"),
        "exited" => (
            value.parse::<i64>().is_ok(),
            format!(
                "invalid filter '{kind}={value}': strconv.Atoi: parsing \"{value}\": invalid syntax"
            ),
        ),
        _ => return Ok(()),
    };
    if is_permitted {
        Ok(())
    } else {
        Err(HttpError::invalid(message))
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::time::Timestamp;

    use super::*;
    use crate::container::{Container, TASK_ID_LABEL};

    fn filters(text: &str) -> Filters {
        Filters::parse(Some(text), CONTAINERS).unwrap()
    }

    #[test]
    fn both_json_forms_are_read_and_invalid_filters_refused() {
        assert_eq!(
            filters(r#"{"id":{"a":true,"b":true}}"#),
            filters(r#"{"id":["a","b"]}"#)
        );
        assert_eq!(Filters::parse(None, &[]), Ok(Filters::default()));
        assert_eq!(Filters::parse(Some(""), &[]), Ok(Filters::default()));
        let refusal = |text| Filters::parse(Some(text), NODES).unwrap_err().to_string();
        assert_eq!(refusal(r#"{"foo":{"bar":true}}"#), "invalid filter 'foo'");
        for text in [
            "x",
            "[]",
            r#"{"id":"a"}"#,
            r#"{"id":{"a":1}}"#,
            r#"{"id":[1]}"#,
        ] {
            assert_eq!(refusal(text), "invalid filter", "{text}");
        }
    }

    #[test]
    fn containers_match_filters() {
        let subject = Container {
            id: "abc123".to_owned(),
            name: "web.1.x".to_owned(),
            labels: Labels::from([
                (TASK_ID_LABEL.to_owned(), "x".to_owned()),
                ("a".to_owned(), "b".to_owned()),
            ]),
            ..Container::default()
        };
        for (text, all, expected) in [
            ("{}", false, false),
            ("{}", true, true),
            (r#"{"status":["created"]}"#, false, true),
            (r#"{"status":["running"]}"#, true, false),
            (r#"{"id":["zz","abc"]}"#, true, true),
            (r#"{"name":["web"]}"#, true, true),
            (r#"{"name":["^/web.1.x$"]}"#, true, true),
            (r#"{"name":["^eb"]}"#, true, false),
            (r#"{"label":["a","c"]}"#, true, false),
            (r#"{"label":["a=b"]}"#, true, true),
            (r#"{"label":["a=c"]}"#, true, false),
            (r#"{"is-task":["true"]}"#, true, true),
            (r#"{"is-task":["false"]}"#, true, false),
            (r#"{"network":["n"]}"#, true, false),
            (r#"{"health":["none"]}"#, true, true),
            (r#"{"health":["healthy"]}"#, true, false),
        ] {
            let filters = ContainerFilters::new(filters(text), &[]).unwrap();
            assert_eq!(filters.matches(&subject, all), expected, "{text} {all}");
        }
    }

    #[test]
    fn before_and_since_compare_the_time_of_creation() {
        let at = |id: &str, moment| Container {
            id: id.to_owned(),
            created_at: Timestamp(moment),
            ..Container::default()
        };
        let known = [at("aaa", 3), at("bbb", 2), at("ccc", 1)];
        for (text, expected) in [
            (r#"{"before":["bbb"]}"#, vec!["ccc"]),
            (r#"{"since":["ccc"]}"#, vec!["aaa", "bbb"]),
            (r#"{"since":["ccc"],"before":["aaa"]}"#, vec!["bbb"]),
        ] {
            let filters = ContainerFilters::new(filters(text), &known).unwrap();
            let listed = known.iter().filter(|it| filters.matches(it, true));
            let ids: Vec<&str> = listed.map(|it| it.id.as_str()).collect();
            assert_eq!(ids, expected, "{text}");
        }
        let missing = ContainerFilters::new(filters(r#"{"since":["zzz"]}"#), &known).unwrap_err();
        assert_eq!(missing.to_string(), "No such container: zzz");
    }

    /// The messages are those of Docker 28.5. They do not depend on whether there is anything to
    /// list.
    #[test]
    fn invalid_filter_values_have_dockers_messages() {
        for (known, text, refusal) in [
            (NODES, r#"{"role":["foo"]}"#, "Invalid role filter: 'foo'"),
            (
                NODES,
                r#"{"membership":["foo"]}"#,
                "Invalid membership filter: 'foo'",
            ),
            (
                NETWORKS,
                r#"{"type":["foo"]}"#,
                "invalid filter: 'type'='foo'",
            ),
            (
                NETWORKS,
                r#"{"dangling":["foo"]}"#,
                "invalid value for filter 'dangling', must be \"true\" (or \"1\"), or \"false\" (or \"0\")",
            ),
            (
                CONTAINERS,
                r#"{"status":["foo"]}"#,
                "invalid filter 'status=foo': invalid value for state (foo): must be one of created, running, paused, restarting, removing, exited, dead",
            ),
            (
                CONTAINERS,
                r#"{"health":["foo"]}"#,
                "invalid filter 'health=foo': invalid value for health (foo): must be one of none, starting, healthy, unhealthy",
            ),
            (
                CONTAINERS,
                r#"{"is-task":["foo"]}"#,
                "invalid filter 'is-task=[foo]'",
            ),
            (
                CONTAINERS,
                r#"{"exited":["foo"]}"#,
                "invalid filter 'exited=foo': strconv.Atoi: parsing \"foo\": invalid syntax",
            ),
        ] {
            let found = Filters::parse(Some(text), known).unwrap_err();
            assert_eq!(
                (found.status(), found.to_string()),
                (400, refusal.to_owned())
            );
        }
    }

    #[test]
    fn unknown_task_states_are_refused() {
        let filters = Filters::parse(Some(r#"{"desired-state":["foo"]}"#), TASKS).unwrap();
        let refusal = TaskFilters::new(filters, None, None).unwrap_err();
        assert_eq!(
            (refusal.status(), refusal.to_string()),
            (500, "Invalid desired-state filter: 'foo'".to_owned())
        );
    }
}
