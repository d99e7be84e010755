//! `secret update` and `config update`, which Docker lacks.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use swarm_api::swarm::secret_config::{File, FileContent, FileRotation, path, rotation_path};
use swarm_model::labels::table;
use swarm_model::types::FileKind;

use super::{content, relabel};
use crate::app::App;
use crate::commands::{labels, wait};
use crate::error::{CliError, Outcome, join};
use crate::flags::{Flag, Kind, Matches, flag};

pub(super) fn flags() -> Vec<Flag> {
    let detach = "Exit immediately instead of waiting for the services to converge";
    vec![
        flag("detach", Kind::Bool, detach).short('d'),
        flag("label-add", Kind::Label, "Add or update a label"),
        flag("label-rm", Kind::List, "Remove a label by its key"),
        wait::PROGRESS_DEADLINE,
        flag("quiet", Kind::Bool, "Suppress progress output").short('q'),
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches, kind: FileKind) -> Outcome {
    let has_labels = matches.any_changed(&["label-add", "label-rm"]);
    match (matches.args.get(1), has_labels) {
        (Some(source), false) => replace_content(app, matches, kind, source).await,
        (None, true) => change_labels(app, matches, kind).await,
        (Some(_), true) | (None, false) => Err(CliError::refused(format!(
            "{} update takes either a file, or --label-add and --label-rm",
            kind.name()
        ))),
    }
}

async fn change_labels(app: &mut App, matches: &Matches, kind: FileKind) -> Outcome {
    let route = format!("{}/{}", path(kind), matches.args[0]);
    let known: File = app.client.get_to_change(&route, &[]).await?;

    let mut spec = known.spec.clone();
    labels::edit(&mut spec.labels, matches, kind.name())?;
    labels::warn(app, table::Kind::Secret, &spec.labels)?;

    relabel(app, kind, &known, &spec).await?;
    app.say(known.id)
}

async fn replace_content(
    app: &mut App,
    matches: &Matches,
    kind: FileKind,
    source: &str,
) -> Outcome {
    let (word, name) = (kind.name(), &matches.args[0]);
    let data = content(app, source).map_err(CliError::refused)?;
    let request = FileContent {
        data: STANDARD.encode(data),
    };
    let route = rotation_path(kind, name);
    let rotation: FileRotation = app.client.post(&route, &[], &request).await?;
    app.say(&rotation.id)?;
    if !rotation.changed {
        app.warn(format_args!("The {word} {name} has this content already"))?;
    }
    for service in &rotation.services {
        let (name, id) = (&service.name, &service.id);
        app.warn(if service.job {
            format!("Job {name} gets the new version at its next run")
        } else {
            format!("Updating service {name} (id: {id})")
        })?;
    }
    if matches.on("detach") {
        return Ok(());
    }
    let mut errors = Vec::new();
    for service in rotation.services.iter().filter(|it| !it.job) {
        let waited = wait::for_service(app, &service.id, matches).await;
        errors.extend(waited.err().map(|source| CliError::Target {
            target: service.name.clone(),
            source: Box::new(source),
        }));
    }
    // No job runs because of new content, so none has tried it.
    let jobs = rotation.services.iter().filter(|it| it.job);
    let jobs: Vec<&str> = jobs.map(|it| it.name.as_str()).collect();
    if !errors.is_empty() && !jobs.is_empty() {
        errors.push(CliError::refused(format!(
            "these jobs keep the new content, and may fail at their next run: {}. To withdraw it, update the {word} {name} with the earlier content",
            jobs.join(", ")
        )));
    }
    join(errors)
}
