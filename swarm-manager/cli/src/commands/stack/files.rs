//! The secrets and configs of `stack deploy`. Other content makes a new version of one that the
//! stack owns.

use swarm_api::swarm::secret_config::{File, FileSpec, path};
use swarm_model::requests::foreign_file;
use swarm_model::types::FileKind;

use super::preflight::{Existing, belongs};
use crate::app::App;
use crate::commands::secret_config::relabel;
use crate::compose::{Plan, Planned, Stack};
use crate::error::{CliError, Outcome};

/// A secret or config of the stack's files that the swarm has with other content.
pub(super) struct Changed(pub(super) FileKind, pub(super) FileSpec);

/// Finds what has other content, and refuses it unless it is the stack's own. This raises the version
/// of each secret, so it is only for a deployment without a plan.
pub(super) async fn changed(
    app: &App,
    stack: &Stack,
    plan: &Plan,
    swarm: &Existing,
) -> Result<Vec<Changed>, CliError> {
    let mut changed = Vec::new();
    for (kind, Planned { key, spec }) in &plan.files {
        let Some(known) = swarm.file(*kind, &spec.name) else {
            continue;
        };
        if !differs(app, *kind, known, spec).await? {
            continue;
        }
        if !belongs(&known.spec.labels, stack) {
            let section = format!("{}s", kind.name());
            let text = stack.refusal(&[&section, key], &foreign_file(*kind, &spec.name).message);
            return Err(CliError::refused(text));
        }
        changed.push(Changed(*kind, spec.clone()));
    }
    Ok(changed)
}

async fn differs(
    app: &App,
    kind: FileKind,
    known: &File,
    spec: &FileSpec,
) -> Result<bool, CliError> {
    if known.spec.templating.is_some() != spec.templating.is_some() {
        return Ok(true);
    }
    if kind == FileKind::Config {
        return Ok(known.spec.data != spec.data);
    }
    // The content of a secret cannot be read, but the managers compare it.
    let unchanged = FileSpec {
        labels: known.spec.labels.clone(),
        ..spec.clone()
    };
    match relabel(app, kind, known, &unchanged).await {
        Err(CliError::Daemon { status: 400, .. }) => Ok(true),
        compared => compared.map(|()| false),
    }
}

/// Makes the new versions. This is the first change of a deployment, because dockerd refuses it.
pub(super) async fn replace(app: &mut App, changed: &[Changed]) -> Outcome {
    for Changed(kind, spec) in changed {
        app.say(format_args!("Updating {} {}", kind.name(), spec.name))?;
        update(app, *kind, spec).await?;
    }
    Ok(())
}

/// Creates a secret or config, or changes its labels.
pub(super) async fn deploy(
    app: &mut App,
    kind: FileKind,
    spec: &FileSpec,
    swarm: &Existing,
) -> Outcome {
    match swarm.file(kind, &spec.name) {
        Some(known) if known.spec.labels == spec.labels => Ok(()),
        Some(_) => update(app, kind, spec).await,
        None => {
            app.say(format_args!("Creating {} {}", kind.name(), spec.name))?;
            let route = format!("{}/create", path(kind));
            let created = app.client.send(&route, &[], spec).await;
            created.map_err(|source| failed("create", kind, spec, source))
        }
    }
}

async fn update(app: &App, kind: FileKind, spec: &FileSpec) -> Outcome {
    // The comparison of a secret's content has changed its version.
    let route = format!("{}/{}", path(kind), spec.name);
    let known: File = app.client.get(&route, &[]).await?;
    let route = format!("{}/{}/update", path(kind), known.id);
    let version = known.version.index.to_string();
    let query = [("version", version.as_str())];
    let updated = app.client.send(&route, &query, spec).await;
    updated.map_err(|source| failed("update", kind, spec, source))
}

fn failed(verb: &str, kind: FileKind, spec: &FileSpec, source: CliError) -> CliError {
    CliError::Target {
        target: format!("failed to {verb} {} {}", kind.name(), spec.name),
        source: Box::new(source),
    }
}
