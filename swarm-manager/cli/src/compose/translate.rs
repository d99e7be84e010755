//! Turns `depends_on`, `devices` and `privileged` into the labels that have their effect. Docker's
//! stacks ignore these fields and many files have them, so this happens only on request.

use swarm_model::devices::{DEVICES, PRIVILEGED};
use swarm_model::labels::start::{AFTER, Condition, Dependency};

use super::node::{Node, Problem, quoted};
use super::schema::{TRANSLATABLE, TRANSLATE};

/// Replaces the fields that the files or the command line ask for.
pub(super) fn apply(root: &mut Node, flags: &[&str]) -> Result<(), String> {
    if let Some(unknown) = flags.iter().find(|it| !TRANSLATABLE.contains(it)) {
        let known = TRANSLATABLE.join(", ");
        return Err(format!(
            "Invalid option {unknown} for flag --translate: choose from {known}"
        ));
    }
    let asked = root.remove(TRANSLATE);
    let asked = asked.iter().filter_map(Node::list).flatten();
    let mut asked: Vec<&str> = asked.filter_map(Node::text).collect();
    asked.extend(flags);
    let before = root.clone();
    for (name, service) in root.members_mut("services") {
        for field in &asked {
            let replaced = replace(service, field, &before);
            replaced.map_err(|problem| problem.at(&["services", name, field]))?;
        }
    }
    Ok(())
}

/// The warning that says how to ask for those of the `ignored` fields that can be translated.
pub(super) fn hint<'a>(ignored: impl Iterator<Item = &'a str>) -> Option<String> {
    let fields: Vec<&str> = ignored.filter(|it| TRANSLATABLE.contains(it)).collect();
    let (list, flag) = (fields.join(", "), fields.join(","));
    (!fields.is_empty()).then(|| {
        format!(
            "To honour {list}, add \"{TRANSLATE}: [{list}]\" at the top of the file, or use --translate {flag}\n"
        )
    })
}

fn replace(service: &mut Node, field: &str, root: &Node) -> Result<(), Problem> {
    let privileged = service.field("privileged");
    let Some(given) = service.remove(field) else {
        return Ok(());
    };
    let (path, label, value): (&[&str], _, _) = match field {
        "depends_on" => (&["deploy", "labels"], AFTER, dependencies(&given, root)?),
        "devices" => (&["labels"], DEVICES, devices(&given)?),
        _ if privileged == "false" => return Ok(()),
        _ => (&["labels"], PRIVILEGED, privileged),
    };
    if value.is_empty() {
        return Ok(());
    }
    let mut labels = service;
    for name in path {
        if labels.get(name).is_none() {
            labels.set(name, given.mapping([]));
        }
        let inner = labels.get_mut(name).filter(|it| it.map().is_some());
        labels = inner.ok_or_else(|| given.problem(format!("{name} must be a mapping")))?;
    }
    if labels.get(label).is_some() {
        let text = format!("cannot be combined with the label {label}: use one of them");
        return Err(given.problem(text));
    }
    labels.set(label, given.scalar(value));
    Ok(())
}

fn dependencies(given: &Node, root: &Node) -> Result<String, Problem> {
    let mut entries = Vec::new();
    for (name, settings) in given.map().ok_or_else(|| given.must_be("a list"))? {
        let other = root.get("services").and_then(|all| all.get(name));
        let condition = condition(settings, other).map_err(|problem| problem.within(name))?;
        entries.extend(condition.map(|condition| Dependency { name, condition }.to_string()));
    }
    Ok(entries.join(","))
}

/// `None` for an optional service that the stack does not have.
fn condition(settings: &Node, other: Option<&Node>) -> Result<Option<Condition>, Problem> {
    let refuse = |field: &str, text: &str| {
        let place = settings.get(field).unwrap_or(settings);
        Err(place.problem(text).within(field))
    };
    let other = match (other, settings.field("required") == "false") {
        (Some(other), false) => other,
        (None, true) => return Ok(None),
        (Some(_), true) => {
            let text = "cannot be translated: a rollout waits for all its dependencies";
            return refuse("required", text);
        }
        (None, false) => {
            let text = format!("is not a service of the stack: name others in the label {AFTER}");
            return Err(settings.problem(text));
        }
    };
    if settings.field("restart") == "true" {
        let text = "cannot be translated: an update of one service restarts no other";
        return refuse("restart", text);
    }
    let mode = other.get("deploy").map(|it| it.field("mode"));
    let is_job = mode.is_some_and(|mode| mode.ends_with("-job"));
    let text = match (settings.field("condition").as_str(), is_job) {
        // A task of a swarm counts as started when it is healthy.
        ("" | "service_started" | "service_healthy", false) => {
            return Ok(Some(Condition::Healthy));
        }
        ("" | "service_started" | "service_completed_successfully", true) => {
            return Ok(Some(Condition::Completed));
        }
        ("service_healthy", true) => {
            "service_healthy cannot be translated for a job: use service_completed_successfully"
                .to_owned()
        }
        ("service_completed_successfully", false) => {
            "service_completed_successfully needs a job: give that service deploy.mode: replicated-job"
                .to_owned()
        }
        (other, _) => format!("{} is not a condition of Compose", quoted(other)),
    };
    refuse("condition", &text)
}

fn devices(given: &Node) -> Result<String, Problem> {
    let mut entries = Vec::new();
    for (index, item) in given.one_or_more().iter().enumerate() {
        entries.push(device(item).map_err(|problem| problem.within(index))?);
    }
    Ok(entries.join(","))
}

/// The short form, which is that of `docker run --device`.
fn device(item: &Node) -> Result<String, Problem> {
    const FIELDS: [&str; 3] = ["source", "target", "permissions"];
    for (name, member) in item.map().into_iter().flatten() {
        if !FIELDS.contains(&name.as_str()) && !name.starts_with("x-") {
            return Err(member.problem("is an unknown field").within(name));
        }
    }
    let [source, target, permissions] = FIELDS.map(|name| item.field(name));
    let text = match (item.text(), target.as_str(), permissions.as_str()) {
        (Some(text), _, _) => text.to_owned(),
        (None, "", "") => source,
        (None, "", _) => format!("{source}:{source}:{permissions}"),
        (None, _, "") => format!("{source}:{target}"),
        (None, _, _) => format!("{source}:{target}:{permissions}"),
    };
    if text.contains(',') {
        return Err(item.problem("cannot be translated: it has a comma"));
    }
    Ok(text)
}
