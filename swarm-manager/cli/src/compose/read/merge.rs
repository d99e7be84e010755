//! Merges one file or service into another. Both have the long forms of all fields.

use indexmap::IndexMap;

use crate::compose::node::{Data, Members, Node};

/// Changes `base` to what it is with `over` on top. `name` is the field that both are values of.
pub(super) fn merge(base: &mut Node, over: &Node, name: &str) {
    // A command is replaced as a whole.
    let is_command = over.list().is_some() && matches!(name, "command" | "entrypoint" | "test");
    if !over.replaces && !is_command {
        // A name without a value takes nothing away.
        if over.is_null() && !base.is_reset() {
            return;
        }
        if let (Some(over), Some(base)) = (over.map(), base.map_mut()) {
            return merge_members(base, over, name);
        }
        if let (Some(items), Some(base)) = (over.list(), base.list_mut()) {
            if name == "ports" {
                // `ports.rs` decides what replaces what, once it has counted the ranges.
                base.push(over.place.node(Data::Null));
                return base.extend_from_slice(items);
            }
            return merge_items(base, items, name);
        }
    }
    let replaces = base.replaces || over.replaces;
    *base = Node {
        replaces,
        ..over.clone()
    };
}

fn merge_members(base: &mut Members, over: &Members, name: &str) {
    // The options of one log driver mean nothing to another.
    let drivers = [&*base, over].map(|it| it.get("driver").and_then(Node::text));
    if name == "logging" && matches!(drivers, [Some(old), Some(new)] if old != new) {
        base.clear();
    }
    // The variables in the files of a later document replace those that an earlier one has written
    // out.
    let later = over.get("env_file").and_then(Node::map);
    if let Some(later) = later
        && let Some(earlier) = base.get_mut("environment").and_then(Node::map_mut)
    {
        earlier.retain(|name, _| !later.contains_key(name));
    }
    for (field, value) in over {
        match base.get_mut(field) {
            Some(known) => merge(known, value, field),
            None => drop(base.insert(field.clone(), value.clone())),
        }
    }
}

/// Replaces the items that have the same identity, and adds the others.
fn merge_items(base: &mut Vec<Node>, over: &[Node], name: &str) {
    let identity = |item: &Node| match (name, item.map()) {
        ("volumes", Some(_)) => item.field("target"),
        ("secrets" | "configs", Some(_)) => item.field("source") + "\0" + &item.field("target"),
        ("devices", _) => device_target(item),
        _ => item.to_json().to_string(),
    };
    let mut known: IndexMap<_, _> = base.iter().map(identity).zip(0..).collect();
    for item in over {
        match known.swap_remove(&identity(item)) {
            Some(at) => base[at] = item.clone(),
            None => base.push(item.clone()),
        }
    }
}

/// The path of a device in the container, which is its source unless another is given.
fn device_target(item: &Node) -> String {
    let (source, target) = match item.text() {
        Some(short) => {
            let mut parts = short.split(':').map(str::to_owned);
            (
                parts.next().unwrap_or_default(),
                parts.next().unwrap_or_default(),
            )
        }
        None => (item.field("source"), item.field("target")),
    };
    if target.starts_with('/') {
        target
    } else {
        source
    }
}

/// Removes the fields that have `!reset`, when there is nothing more to merge.
pub(super) fn remove_resets(node: &mut Node) {
    if node.text().is_some() {
        return;
    }
    if let Some(members) = node.map_mut() {
        members.retain(|_, member| !member.is_reset());
        members.values_mut().for_each(remove_resets);
    }
    node.list_mut()
        .into_iter()
        .flatten()
        .for_each(remove_resets);
}
