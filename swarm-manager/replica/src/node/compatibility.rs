//! Checks that managers of an earlier release can decode a transaction without loss. They ignore
//! newer fields and fail at unknown variants, so such a transaction is refused while they are
//! members.
//!
//! `tests/releases/VERSION/raft/specs.json` lists the fields that a release knows. To check a
//! specification, all other fields are removed from it and the rest is read again. The result must
//! be equal, so a newer field may only have its default value. This applies to what users write.
//! Fields that the leader writes by itself are not checked: earlier releases lose them, which must
//! be harmless (`docs/internals/releases.md`).

use std::{collections::BTreeMap, io};

use ciborium::Value;
use serde::{Serialize, de::DeserializeOwned};
use swarm_model::{
    error::{Code, ControlError},
    feature_level,
    floor::FLOOR,
    store::{Change, Object, Store, Transaction},
    types::FeatureLevel,
};

use crate::types::{decode, encode};

/// The known fields of the specifications, one entry for each feature level from the floor up to
/// the one before the current one.
const KNOWN: [&str; (feature_level::CURRENT.0 - FLOOR.0) as usize] = [include_str!(
    "../../../../tests/releases/0.6.0/raft/specs.json"
)];

/// Refuses a transaction that some member may not be able to read completely.
pub fn check(store: &Store, transaction: &Transaction) -> Result<(), ControlError> {
    // A lower level rises before anything is written.
    let level = feature_level::of(store).max(FLOOR);
    if level >= feature_level::CURRENT {
        return Ok(());
    }
    feature_level::check_write(store, transaction)?;
    let unreadable = |error: io::Error| ControlError::new(Code::Unknown, error.to_string());
    let known = known(level).map_err(unreadable)?;
    for change in &transaction.changes {
        let Change::Put { object, .. } = change else {
            continue;
        };
        if let Some(field) = unknown(object, &known).map_err(unreadable)? {
            return Err(feature_level::not_yet(&field, FeatureLevel(level.0 + 1)));
        }
    }
    Ok(())
}

fn known(level: FeatureLevel) -> io::Result<BTreeMap<String, Value>> {
    let position = level.0.saturating_sub(FLOOR.0) as usize;
    let text = KNOWN.get(position).copied().unwrap_or("{}");
    Ok(serde_json::from_str(text)?)
}

/// The field of an object's specification that would be lost, if there is one.
fn unknown(object: &Object, known: &BTreeMap<String, Value>) -> io::Result<Option<String>> {
    match object {
        Object::Cluster(cluster) => lost(&cluster.spec, known.get("cluster")),
        Object::Node(node) => lost(&node.spec, known.get("node")),
        Object::Service(service) => lost(&service.spec, known.get("service")),
        Object::Network(network) => lost(&network.spec, known.get("network")),
        Object::File(file) => lost(&file.spec, known.get("file")),
        // A task's specification is a copy of its service's, and a volume has none.
        Object::Task(_)
        | Object::Volume(_)
        | Object::Bans(_)
        | Object::User(_)
        | Object::Release(_)
        | Object::Revision(_) => Ok(None),
    }
}

fn lost<T>(spec: &T, known: Option<&Value>) -> io::Result<Option<String>>
where
    T: Serialize + DeserializeOwned + PartialEq,
{
    let written: Value = decode(&encode(spec)?)?;
    let mut stripped = written.clone();
    strip_unknown(&mut stripped, known.unwrap_or(&Value::Null));
    let read: Option<T> = decode(&encode(&stripped)?).ok();
    if read.as_ref() == Some(spec) {
        return Ok(None);
    }
    let field = match read {
        Some(read) => differing(&written, &decode(&encode(&read)?)?),
        None => unknown_variant(&written, &stripped),
    };
    Ok(Some(field.unwrap_or_else(|| "this".to_owned())))
}

/// Removes every name that is not known.
fn strip_unknown(value: &mut Value, known: &Value) {
    match (value, known) {
        (Value::Map(fields), Value::Map(known)) => {
            let find = |name: &Value| {
                let mut names = known.iter();
                let found = names.find(|(known, _)| known == name || known.as_text() == Some("*"));
                found.map(|(_, known)| known)
            };
            fields.retain(|(name, _)| find(name).is_some());
            for (name, value) in fields {
                if let Some(known) = find(name) {
                    strip_unknown(value, known);
                }
            }
        }
        (Value::Array(items), Value::Array(known)) => {
            for (item, known) in items.iter_mut().zip(known.iter().cycle()) {
                strip_unknown(item, known);
            }
        }
        // This is a variant without data. An empty name is never valid, so reading the value will
        // fail.
        (Value::Text(name), Value::Map(known))
            if !known.iter().any(|(known, _)| known.as_text() == Some(name)) =>
        {
            name.clear();
        }
        _ => {}
    }
}

/// The first variant that was removed from a value. Nothing is left in its place, so the rest
/// cannot be read.
fn unknown_variant(whole: &Value, stripped: &Value) -> Option<String> {
    match (whole, stripped) {
        (Value::Map(whole), Value::Map(stripped)) if stripped.is_empty() => {
            let (name, _) = whole.first()?;
            name.as_text().map(str::to_owned)
        }
        (Value::Map(whole), Value::Map(stripped)) => {
            stripped.iter().find_map(|(name, stripped)| {
                let (_, whole) = whole.iter().find(|(other, _)| other == name)?;
                unknown_variant(whole, stripped)
            })
        }
        (Value::Array(whole), Value::Array(stripped)) => {
            let mut pairs = whole.iter().zip(stripped);
            pairs.find_map(|(whole, stripped)| unknown_variant(whole, stripped))
        }
        (Value::Text(whole), Value::Text(stripped)) if stripped.is_empty() && !whole.is_empty() => {
            Some(whole.clone())
        }
        _ => None,
    }
}

/// The innermost field in which two values differ.
fn differing(one: &Value, other: &Value) -> Option<String> {
    match (one, other) {
        (Value::Map(one), Value::Map(other)) => one.iter().find_map(|(name, value)| {
            let found = other.iter().find(|(other, _)| other == name);
            let inner = match found {
                Some((_, other)) => differing(value, other)?,
                None => String::new(),
            };
            let name = name.as_text().unwrap_or_default();
            Some(if inner.is_empty() {
                name.to_owned()
            } else {
                inner
            })
        }),
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => {
            let mut pairs = one.iter().zip(other);
            pairs.find_map(|(one, other)| differing(one, other))
        }
        (one, other) => (one != other).then(String::new),
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::types::{Mount, MountKind, ServiceSpec};
    use swarm_samples::samples;

    use super::*;

    fn json(text: &str) -> Value {
        serde_json::from_str(text).unwrap()
    }

    /// The fields that a release knows may have any value.
    #[test]
    fn fields_that_the_release_of_the_floor_knows_are_never_refused() {
        let known = known(FLOOR).unwrap();
        for mut spec in samples::<ServiceSpec>().unwrap() {
            let mut value: Value = decode(&encode(&spec).unwrap()).unwrap();
            strip_unknown(&mut value, &known["service"]);
            if let Ok(read) = decode(&encode(&value).unwrap()) {
                spec = read;
                assert_eq!(lost(&spec, known.get("service")).unwrap(), None);
            }
        }
        let spec = ServiceSpec::replicated("web", "nginx", 3);
        assert_eq!(lost(&spec, known.get("service")).unwrap(), None);
    }

    #[test]
    fn a_field_that_an_earlier_release_would_lose_is_named() {
        let mut spec = ServiceSpec::replicated("web", "nginx", 3);
        spec.task.container.mounts = vec![Mount {
            kind: MountKind::default(),
            ..Mount::default()
        }];
        let all: Value = known(FLOOR).unwrap().remove("service").unwrap();
        assert_eq!(lost(&spec, Some(&all)).unwrap(), None);
        // `image` has a value and would be lost. `hostname` has its default and may be unknown.
        for (field, expected) in [("image", Some("image".to_owned())), ("hostname", None)] {
            let text = serde_json::to_string(&all).unwrap();
            let less = json(&text.replace(&format!("\"{field}\""), "\"something else\""));
            assert_eq!(lost(&spec, Some(&less)).unwrap(), expected);
        }
        // An unknown variant.
        let text = serde_json::to_string(&all).unwrap();
        let less = json(&text.replace("\"Volume\"", "\"Tape\""));
        assert_eq!(lost(&spec, Some(&less)).unwrap().unwrap(), "Volume");
    }
}
