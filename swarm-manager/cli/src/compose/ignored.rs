//! What a swarm does not honour. As in Docker, some fields are ignored and named in a warning,
//! others are refused.

use std::collections::{BTreeMap, BTreeSet};

use super::node::{Node, Problem};
use super::restrictions::{NO_NETWORK, SecurityOption};
use super::schema::{self, Shape};
use super::{mounts, translate};

/// Removes the fields that the model does not have, and returns the warnings.
pub(super) fn remove(root: &mut Node) -> Result<Vec<String>, Problem> {
    let services = root.members("services");
    let mut notes: Vec<_> = services.flat_map(|(_, it)| of_values(it)).collect();
    let mut found = Found::default();
    found.strip(root, &schema::FILE, &mut Vec::new())?;
    let hint = translate::hint(found.ignored.get("").into_iter().flatten().copied());
    for (owner, fields) in found.ignored {
        let fields = Vec::from_iter(fields).join(", ");
        notes.push(format!("Ignoring unsupported options{owner}: {fields}\n"));
    }
    notes.extend(hint);
    if !found.deprecated.is_empty() {
        let fields = Vec::from_iter(found.deprecated).join("\n\n");
        notes.push(format!("Ignoring deprecated options:\n\n{fields}\n"));
    }
    Ok(notes)
}

#[derive(Default)]
struct Found {
    /// By " of PATH", which is empty for the fields of services.
    ignored: BTreeMap<String, BTreeSet<&'static str>>,
    deprecated: BTreeSet<String>,
}

impl Found {
    fn strip(
        &mut self,
        node: &mut Node,
        shape: &Shape,
        path: &mut Vec<String>,
    ) -> Result<(), Problem> {
        match shape {
            Shape::Short(_, _, shape) | Shape::Required(shape) => self.strip(node, shape, path)?,
            Shape::List(shape) => {
                for (index, item) in node.list_mut().into_iter().flatten().enumerate() {
                    self.member(&index.to_string(), item, shape, path)?;
                }
            }
            Shape::Named(shape) => {
                for (name, member) in node.map_mut().into_iter().flatten() {
                    self.member(name, member, shape, path)?;
                }
            }
            Shape::Fields(fields) => self.fields(node, fields, path)?,
            Shape::Any
            | Shape::Scalar(_)
            | Shape::Ignored(..)
            | Shape::Meaningless(_)
            | Shape::Refused(_) => {}
        }
        Ok(())
    }

    fn member(
        &mut self,
        name: &str,
        node: &mut Node,
        shape: &Shape,
        path: &mut Vec<String>,
    ) -> Result<(), Problem> {
        path.push(name.to_owned());
        let stripped = self.strip(node, shape, path);
        path.pop();
        stripped.map_err(|problem| problem.within(name))
    }

    fn fields(
        &mut self,
        node: &mut Node,
        fields: &'static [(&'static str, Shape)],
        path: &mut Vec<String>,
    ) -> Result<(), Problem> {
        for (name, mut member) in node.map_mut().map_or_default(std::mem::take) {
            match fields.iter().find(|(known, _)| *known == name) {
                None | Some((_, Shape::Meaningless(_))) => {}
                Some((_, Shape::Refused(_))) if swarm_api::json::is_empty(&member.to_json()) => {}
                Some((_, Shape::Refused(advice))) => {
                    let colon = if advice.is_empty() { "" } else { ": " };
                    let text = format!("is not supported in a swarm{colon}{advice}");
                    return Err(member.problem(text).within(name));
                }
                Some((name, Shape::Ignored(_, ""))) => {
                    let owner = (path.len() > 2).then(|| format!(" of {}", path.join(".")));
                    let names = self.ignored.entry(owner.unwrap_or_default());
                    names.or_default().insert(name);
                }
                Some((_, Shape::Ignored(_, why))) => {
                    self.deprecated.insert(format!("{name}: {why}"));
                }
                Some((_, shape)) => {
                    self.member(&name, &mut member, shape, path)?;
                    node.set(&name, member);
                }
            }
        }
        Ok(())
    }
}

/// The warnings about fields of which only some values are ignored.
fn of_values(service: &Node) -> Vec<String> {
    let mut notes = Vec::new();
    let mode = service.field("network_mode");
    if !["", NO_NETWORK].contains(&mode.as_str()) {
        notes.push(format!(
            "Ignoring network_mode: {mode}: tasks are on the networks of their service\n"
        ));
    }
    for text in service.items("security_opt").iter().filter_map(Node::text) {
        if SecurityOption::read(text) == SecurityOption::Harmless {
            notes.push(format!("Ignoring the security option {text}\n"));
        }
    }
    let has_no_command = service.get("command").and_then(Node::list);
    if has_no_command.is_some_and(<[Node]>::is_empty) && service.items("entrypoint").is_empty() {
        notes.push("Ignoring the empty command: the image's CMD applies\n".to_owned());
    }
    for text in service.items("tmpfs").iter().filter_map(Node::text) {
        if let Ok((mount, ignored)) = mounts::tmpfs(text)
            && !ignored.is_empty()
        {
            let (target, ignored) = (mount.target, ignored.join(", "));
            notes.push(format!(
                "Ignoring unsupported options of the tmpfs {target}: {ignored}\n"
            ));
        }
    }
    let policy = service
        .get("deploy")
        .and_then(|it| it.get("restart_policy"));
    if policy.is_none() && service.field("restart") == "no" {
        let note = "Ignoring restart: \"no\": tasks are restarted unless deploy.restart_policy.condition is none\n";
        notes.push(note.to_owned());
    }
    notes
}

/// Removes services whose profiles are not among the `active` ones, and returns the texts that name
/// them.
pub(super) fn remove_inactive(root: &mut Node, active: &str) -> Vec<String> {
    let active: BTreeSet<&str> = active.split(',').map(str::trim).collect();
    let mut notes = Vec::new();
    let Some(services) = root.get_mut("services").and_then(Node::map_mut) else {
        return notes;
    };
    services.retain(|name, service| {
        let profiles = service.remove("profiles");
        let profiles = profiles.iter().filter_map(Node::list).flatten();
        let profiles: Vec<&str> = profiles.filter_map(Node::text).collect();
        let is_active = |name: &&str| active.contains(name) || active.contains("*");
        let wanted = profiles.is_empty() || profiles.iter().any(is_active);
        if !wanted {
            notes.push(format!(
                "Skipping service {name}: COMPOSE_PROFILES names none of its profiles ({})\n",
                profiles.join(", ")
            ));
        }
        wanted
    });
    notes
}
