//! The names of all fields in the specifications, as a tree.

use std::collections::BTreeMap;

use ciborium::Value;
use serde::{Serialize, de::DeserializeOwned};
use swarm_manager_replica::types::{decode, encode};
use swarm_model::types::{ClusterSpec, FileSpec, NetworkSpec, NodeSpec, ServiceSpec};
use swarm_samples::{TEXT, samples};

/// The trees, by kind of object.
pub(crate) fn all() -> BTreeMap<&'static str, Value> {
    BTreeMap::from([
        ("cluster", tree::<ClusterSpec>()),
        ("file", tree::<FileSpec>()),
        ("network", tree::<NetworkSpec>()),
        ("node", tree::<NodeSpec>()),
        ("service", tree::<ServiceSpec>()),
    ])
}

fn tree<T: Serialize + DeserializeOwned>() -> Value {
    let samples = samples::<T>().unwrap().into_iter();
    let written = samples.map(|sample| decode(&encode(&sample).unwrap()).unwrap());
    written.map(names).fold(Value::Null, merged)
}

/// The names of the fields and variants in a value. `*` stands for any key, and null for a value
/// without names.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only these three hold names"
)]
fn names(value: Value) -> Value {
    match value {
        Value::Map(fields) => {
            let fields = fields.into_iter();
            Value::Map(fields.map(|(name, value)| (name, names(value))).collect())
        }
        Value::Array(items) => {
            let item = items.into_iter().map(names).fold(Value::Null, merged);
            Value::Array(vec![item])
        }
        Value::Text(text) if text != TEXT => Value::Map(vec![(Value::Text(text), Value::Null)]),
        _ => Value::Null,
    }
}

/// The union of two trees.
fn merged(one: Value, other: Value) -> Value {
    match (one, other) {
        (Value::Map(mut one), Value::Map(other)) => {
            for (name, value) in other {
                match one.iter_mut().find(|(known, _)| *known == name) {
                    Some((_, known)) => {
                        *known = merged(std::mem::replace(known, Value::Null), value);
                    }
                    None => one.push((name, value)),
                }
            }
            Value::Map(one)
        }
        (Value::Array(one), Value::Array(other)) => {
            let items = one.into_iter().chain(other);
            Value::Array(vec![items.fold(Value::Null, merged)])
        }
        (Value::Null, other) => other,
        (one, _) => one,
    }
}
