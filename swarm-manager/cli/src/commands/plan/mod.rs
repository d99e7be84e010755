//! The plan of `stack deploy --dry-run` and `service update --dry-run`. The managers compute it; the
//! client adds what it alone knows, and prints it.

mod traffic;

use std::fmt::Write as _;

use serde_json::json;
use swarm_api::network::{NetworkCreate, NetworkResource};
use swarm_api::swarm::extensions::plan::{PATH, Plan, PlanAction, PlanKind, PlanRequest, PlanStep};
use swarm_api::swarm::service::Service;
use swarm_api::swarm::service_spec::ServiceSpec;
use swarm_model::labels::restrictions;

use super::labels;
use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

pub(super) const DRY_RUN: Flag = flag(
    "dry-run",
    Kind::Bool,
    "Show what would change and what follows from it, and change nothing",
);
pub(super) const FORMAT: Flag = flag(
    "format",
    Kind::Text,
    "With --dry-run: print the plan as \"json\"",
);

pub(super) const TOKEN: Flag = flag(
    "plan",
    Kind::Text,
    "Do exactly what the --dry-run with this token has shown, or nothing",
);

/// How a plan is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Text,
    Json,
}

/// `None` for a real deployment.
pub(super) fn format(matches: &Matches) -> Result<Option<Format>, CliError> {
    match (matches.on("dry-run"), matches.text("format")) {
        (false, "") => Ok(None),
        (false, _) => Err(CliError::refused("--format needs --dry-run")),
        (true, "") => Ok(Some(Format::Text)),
        (true, "json") => Ok(Some(Format::Json)),
        (true, other) => Err(CliError::refused(format!(
            "invalid format {other:?}: a plan has only the format json"
        ))),
    }
}

/// The value of [`TOKEN`]. An empty one comes from a pipeline that has lost it.
pub(super) fn token(matches: &Matches) -> Result<Option<&str>, CliError> {
    let token = matches.text(TOKEN.name).trim();
    match (matches.changed(TOKEN.name), matches.on("dry-run")) {
        (false, _) => Ok(None),
        (true, true) => Err(CliError::refused(
            "--plan may not be combined with --dry-run",
        )),
        (true, false) if token.is_empty() => Err(CliError::refused(
            "--plan needs the token that --dry-run has printed",
        )),
        (true, false) => Ok(Some(token)),
    }
}

pub(super) async fn request(app: &App, request: &PlanRequest) -> Result<Plan, CliError> {
    match app.client.post(PATH, &[], request).await {
        Err(error) if error.is_not_found() => Err(CliError::refused(
            "--dry-run needs a server that computes plans, and dockerd does not. Nothing was changed",
        )),
        replied => replied,
    }
}

/// Ends an error before a value that it quotes. A password with `{{` or `$` is no valid template or
/// variable, and the reason quotes parts of it too.
pub(super) fn without_values(error: CliError) -> CliError {
    match error.to_string().split_once('"') {
        Some((head, rest)) if rest.contains("{{") || rest.contains('$') => {
            CliError::refused(format!(
                "{head}a value that a dry run does not show. A literal $ is written $$ in a stack file, and a literal {{{{ is written {{{{\"{{{{\"}}}}"
            ))
        }
        Some(_) | None => error,
    }
}

/// The objects before a deployment, and those that it sends.
pub(super) struct Objects<'a> {
    pub(super) services: Vec<&'a Service>,
    pub(super) networks: &'a [NetworkResource],
    pub(super) new_specs: Vec<&'a ServiceSpec>,
    pub(super) new_networks: Vec<&'a NetworkCreate>,
    /// The services whose image has got no digest from its registry.
    pub(super) unresolved: Vec<String>,
    pub(super) is_deployment: bool,
}

fn step<'p>(plan: &'p mut Plan, service: &str) -> Option<&'p mut PlanStep> {
    let mut steps = plan.steps.iter_mut();
    steps.find(|it| it.kind == PlanKind::Service && it.name == service)
}

pub(super) async fn print(
    app: &mut App,
    mut plan: Plan,
    objects: &Objects<'_>,
    format: Format,
) -> Outcome {
    for new in &objects.new_specs {
        let Some(step) = step(&mut plan, &new.name) else {
            continue;
        };
        let old = objects.services.iter().find(|it| it.spec.name == new.name);
        let old = old.map(|old| {
            if objects.is_deployment {
                labels::of_files(&old.spec)
            } else {
                old.spec.clone()
            }
        });
        let lost = old
            .iter()
            .flat_map(|old| restrictions::lost(&old.labels, &new.labels));
        (step.warnings).extend(lost.map(|label| format!("loses the label {label}")));
        if objects.unresolved.contains(&new.name) {
            add_unknown_digest(step);
            plan.changed = true;
        }
    }
    traffic::add_denials(app, objects, &mut plan).await;
    if !objects.is_deployment {
        plan.token.clear();
    }
    show(app, &plan, format)
}

pub(super) fn show(app: &mut App, plan: &Plan, format: Format) -> Outcome {
    match format {
        Format::Text => app.say(text(plan).trim_end()),
        Format::Json => app.put(&format!("{:#}\n", json!(plan))),
    }
}

/// The tag may have moved, so the service does not count as unchanged.
fn add_unknown_digest(step: &mut PlanStep) {
    if step.action == PlanAction::Keep {
        (step.action, step.summary) = (PlanAction::Update, "replaces no task".to_owned());
    }
    step.summary += ", digest unknown";
    let text = "neither the registry nor a node has given a digest for its image: each node resolves the tag by itself";
    step.warnings.push(text.to_owned());
}

fn text(plan: &Plan) -> String {
    let mut text = String::new();
    for step in &plan.steps {
        let action = match step.action {
            PlanAction::Keep if step.details.is_empty() && step.warnings.is_empty() => continue,
            PlanAction::Keep => "keep",
            PlanAction::Create => "create",
            PlanAction::Update => "update",
            PlanAction::Run => "run",
            PlanAction::Remove => "remove",
        };
        let kind = (step.kind != PlanKind::Service).then(|| format!("{} ", step.kind.name()));
        let colon = if step.summary.is_empty() { "" } else { ": " };
        let (kind, name, summary) = (kind.unwrap_or_default(), &step.name, &step.summary);
        _ = writeln!(text, "{action:<6} {kind}{name}{colon}{summary}");
        for line in &step.details {
            _ = writeln!(text, "  {line}");
        }
        for line in &step.warnings {
            _ = writeln!(text, "  WARNING: {line}");
        }
    }
    if !plan.changed {
        text += "No changes.\n";
    }
    for note in &plan.notes {
        _ = writeln!(text, "Note: {note}");
    }
    if plan.changed && !plan.token.is_empty() {
        _ = writeln!(text, "To do exactly this, add --plan {}", plan.token);
    }
    text
}
