//! Lays one Compose document over another. Both have the long forms of all fields.

use serde_json::{Map, Value};

use super::long::scalar;
use super::yaml::Document;

/// Changes `base` to what it is with a whole file on top.
pub(super) fn lay_file(base: &mut Value, over: Document) {
    for path in &over.cleared {
        clear(base, path);
    }
    lay(base, over.value, "");
}

/// Removes the field at a path, if it is there.
pub(super) fn clear(base: &mut Value, path: &[String]) {
    let Some((name, parents)) = path.split_last() else {
        return;
    };
    let parent = parents
        .iter()
        .try_fold(base, |value, name| value.get_mut(name));
    match parent {
        Some(Value::Object(fields)) => drop(fields.shift_remove(name)),
        // The long form of a map of hosts is a list of `name:address`.
        Some(Value::Array(items)) => items.retain(|item| {
            let own = item.as_str().and_then(|text| text.split(':').next());
            own != Some(name)
        }),
        Some(_) | None => {}
    }
}

/// Changes `base` to what it is with `over` on top. `name` is the field that both are values of.
pub(super) fn lay(base: &mut Value, over: Value, name: &str) {
    match (base, over) {
        // A field without a value takes nothing away.
        (base, Value::Null) if !base.is_null() => {}
        (Value::Object(base), Value::Object(over)) => lay_fields(base, over, name),
        (Value::Array(base), Value::Array(over)) => {
            for item in over {
                lay_item(base, item, name);
            }
        }
        (base, over) => *base = over,
    }
}

fn lay_fields(base: &mut Map<String, Value>, over: Map<String, Value>, name: &str) {
    // The options of one log driver mean nothing to another.
    if name == "logging"
        && over
            .get("driver")
            .is_some_and(|new| Some(new) != base.get("driver"))
    {
        base.clear();
    }
    // The variables in the files of a later document replace those that an earlier one has written out.
    if let (Some(Value::Object(later)), Some(Value::Object(earlier))) =
        (over.get("env_file"), base.get_mut("environment"))
    {
        earlier.retain(|name, _| !later.contains_key(name));
    }
    for (field, value) in over {
        // A command is replaced as a whole.
        let known = base.get_mut(&field);
        let known = known.filter(|_| !matches!(&*field, "command" | "entrypoint" | "test"));
        match known {
            Some(known) => lay(known, value, &field),
            None => drop(base.insert(field, value)),
        }
    }
}

/// Replaces the item that has the same identity, or adds one.
fn lay_item(items: &mut Vec<Value>, item: Value, name: &str) {
    match items.iter_mut().find(|known| is_same(known, &item, name)) {
        Some(known) => *known = item,
        None => items.push(item),
    }
}

fn is_same(a: &Value, b: &Value, name: &str) -> bool {
    let equal = |field: &str| a.get(field) == b.get(field);
    match name {
        "ports" => port_identity(a) == port_identity(b),
        "volumes" => equal("target"),
        "secrets" | "configs" => equal("source") && equal("target"),
        _ => a == b,
    }
}

/// The protocol and the published number of a port. One whose number the swarm chooses is known by its target and mode.
fn port_identity(port: &Value) -> Vec<String> {
    let field = |name: &str, default: &str| {
        let given = port.get(name).and_then(scalar);
        let given = given.filter(|text| !text.is_empty());
        given.unwrap_or_else(|| default.to_owned())
    };
    let mut identity = vec![field("protocol", "tcp"), field("published", "0")];
    if identity[1] == "0" {
        identity.extend([field("target", "0"), field("mode", "ingress")]);
    }
    identity
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn later_files_add_and_replace() {
        let mut base = json!({
            "command": ["a", "b"],
            "environment": {"A": "1", "B": "2"},
            "ports": [{"published": 80, "target": 80}, {"published": 81, "target": 81}],
            "volumes": [{"source": "x", "target": "/x"}],
            "logging": {"driver": "json-file", "options": {"max-size": "1m"}},
            "cap_add": ["A"],
            "networks": {"back": {"aliases": ["z"]}},
        });
        let over = json!({
            "command": ["c"],
            "environment": {"B": "3", "C": null},
            "ports": [{"published": 80, "target": 8080}],
            "volumes": [{"source": "y", "target": "/x"}, {"source": "y", "target": "/y"}],
            "logging": {"driver": "local"},
            "cap_add": ["A", "B"],
            "networks": {"back": null},
        });
        lay(&mut base, over, "");
        let expected = json!({
            "command": ["c"],
            "environment": {"A": "1", "B": "3", "C": null},
            "ports": [{"published": 80, "target": 8080}, {"published": 81, "target": 81}],
            "volumes": [{"source": "y", "target": "/x"}, {"source": "y", "target": "/y"}],
            "logging": {"driver": "local"},
            "cap_add": ["A", "B"],
            "networks": {"back": {"aliases": ["z"]}},
        });
        assert_eq!(base, expected);
    }
}
