//! `node update`, `node promote` and `node demote`.

use swarm_api::swarm::node::{Node, NodeSpec};
use swarm_model::labels::table;

use crate::app::App;
use crate::commands::labels;
use crate::commands::volume::homes;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::values::pairs;

/// How often a change is tried while managers write to the same node.
const ATTEMPTS: u32 = 5;
/// What a manager says when the object is newer than what was read.
const OUT_OF_SEQUENCE: &str = "update out of sequence";

pub(super) fn flags() -> Vec<Flag> {
    vec![
        flag(
            "role",
            Kind::Text,
            "Role of the node (\"worker\", \"manager\")",
        ),
        flag(
            "availability",
            Kind::Text,
            "Availability of the node (\"active\", \"pause\", \"drain\")",
        ),
        flag(
            "label-add",
            // Docker's client checks the labels of services, but not these.
            Kind::List,
            "Add or update a node label (\"key=value\")",
        ),
        flag("label-rm", Kind::List, "Remove a node label if exists"),
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let name = &matches.args[0];
    // The homes change with the drain.
    let mut consequences = Vec::new();
    if matches.text("availability").eq_ignore_ascii_case("drain") {
        consequences = homes::drain_warnings(app, name).await;
    }
    change(app, name, |mut spec| {
        merge(&mut spec, matches)?;
        Ok(Some(spec))
    })
    .await?;
    labels::warn(app, table::Kind::Node, &pairs(matches.list("label-add")))?;
    consequences.iter().try_for_each(|text| app.warn(text))?;
    app.say(name)
}

fn merge(spec: &mut NodeSpec, matches: &Matches) -> Result<(), CliError> {
    for (name, field) in [
        ("role", &mut spec.role),
        ("availability", &mut spec.availability),
    ] {
        if let Some(value) = matches.given_text(name) {
            value.clone_into(field);
        }
    }
    labels::edit(&mut spec.labels, matches, "node")
}

/// Replaces a node's specification by what `edit` makes of it, unless `edit` returns `None` because
/// the node is already as wanted. Then nothing is sent, and the node's id is returned.
///
/// A manager may write to the node in between (its status, a finished change of role) and refuse
/// our version then. The change is still wanted, so it is made again on the new version.
async fn change(
    app: &App,
    name: &str,
    edit: impl Fn(NodeSpec) -> Result<Option<NodeSpec>, CliError>,
) -> Result<Option<String>, CliError> {
    let mut left = ATTEMPTS;
    loop {
        let path = format!("/nodes/{name}");
        let node: Node = app.client.get_to_change(&path, &[]).await?;
        let Some(spec) = edit(node.spec)? else {
            return Ok(Some(node.id));
        };
        let version = node.version.index.to_string();
        let path = format!("/nodes/{}/update", node.id);
        let query = [("version", version.as_str())];
        left -= 1;
        match app.client.send(&path, &query, &spec).await {
            Err(error) if left > 0 && error.to_string().ends_with(OUT_OF_SEQUENCE) => {}
            sent => return sent.map(|()| None),
        }
    }
}

pub(super) async fn promote(app: &mut App, matches: &Matches) -> Outcome {
    set_role(app, matches, "manager", |name| {
        format!("Node {name} promoted to a manager in the swarm.")
    })
    .await
}

pub(super) async fn demote(app: &mut App, matches: &Matches) -> Outcome {
    set_role(app, matches, "worker", |name| {
        format!("Manager {name} demoted in the swarm.")
    })
    .await
}

/// Gives the named nodes a role, and prints the result for each.
async fn set_role(
    app: &mut App,
    matches: &Matches,
    role: &str,
    done: fn(&str) -> String,
) -> Outcome {
    for name in &matches.args {
        let same = change(app, name, |mut spec| {
            let is_new = spec.role != role;
            role.clone_into(&mut spec.role);
            Ok(is_new.then_some(spec))
        });
        let text = match same.await? {
            Some(id) => format!("Node {id} is already a {role}."),
            None => done(name),
        };
        app.say(text)?;
    }
    Ok(())
}
