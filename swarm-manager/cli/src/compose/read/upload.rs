//! The rule of a file that was uploaded: it reads nothing of the host that deploys it.

use crate::compose::Variables;
use crate::compose::node::{Node, Problem};

const NO_FILES: &str = "an uploaded file cannot read other files";

/// The error for a variable that the upload lacks.
pub(super) fn not_given(name: &str) -> String {
    format!("variable {name} is not given: an uploaded file cannot read the host's variables")
}

/// Refuses the first field of a document that names a file, a directory or a variable of the host.
pub(super) fn check(document: &Node, variables: &Variables) -> Result<(), Problem> {
    refuse(document, "include", "paste its content")?;
    for kind in ["secrets", "configs"] {
        for (name, object) in document.members(kind) {
            let checked = refuse(object, "file", "use content, environment or external");
            checked.map_err(|problem| problem.at(&[kind, name]))?;
        }
    }
    for (name, service) in document.members("services") {
        check_service(service, variables).map_err(|problem| problem.at(&["services", name]))?;
    }
    Ok(())
}

fn check_service(service: &Node, variables: &Variables) -> Result<(), Problem> {
    refuse(service, "env_file", "use environment")?;
    if let Some(extends) = service.get("extends") {
        refuse(extends, "file", "paste that service").map_err(|it| it.within("extends"))?;
    }
    for (index, mount) in service.items("volumes").iter().enumerate() {
        if mount.field("type") == "bind" && !mount.field("source").starts_with('/') {
            let text = "an uploaded file has no directory and no home: give an absolute path";
            return Err(mount.problem(text).within(index).within("volumes"));
        }
    }
    let mut environment = service.members("environment");
    match environment.find(|(name, value)| value.is_null() && !variables.contains_key(*name)) {
        Some((name, value)) => Err(value.problem(not_given(name)).within("environment")),
        None => Ok(()),
    }
}

fn refuse(object: &Node, field: &str, advice: &str) -> Result<(), Problem> {
    let refusal = |node: &Node| node.problem(format!("{NO_FILES}: {advice}")).within(field);
    object.get(field).map_or(Ok(()), |node| Err(refusal(node)))
}
