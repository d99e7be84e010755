//! `stack rollback`. The managers turn a release into a deployment, and make its changes.

use swarm_api::swarm::extensions::plan::{Plan, PlanAction, PlanKind};
use swarm_api::swarm::extensions::release::{ROLLBACK_PATH, RollbackRequest};

use super::{checked, identified};
use crate::app::App;
use crate::commands::plan::{self, Format};
use crate::commands::{history, wait};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::progress::Goal;

pub(super) fn flags() -> Vec<Flag> {
    vec![
        flag(
            "to",
            Kind::Text,
            "The release to return to, instead of the last one that completed",
        ),
        flag(
            "prune",
            Kind::Bool,
            "Remove the services that the release did not have",
        ),
        flag(
            "detach",
            Kind::Bool,
            "Exit immediately instead of waiting for the stack services to converge",
        )
        .short('d'),
        flag("quiet", Kind::Bool, "Suppress progress output").short('q'),
        wait::PROGRESS_DEADLINE,
        plan::DRY_RUN,
        plan::FORMAT,
        plan::TOKEN,
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let stack = checked(&matches.args[0])?;
    let format = plan::format(matches)?;
    let request = RollbackRequest {
        stack: stack.to_owned(),
        to: history::number(matches, "to")?,
        prune: matches.on("prune"),
        dry_run: format.is_some(),
        token: plan::token(matches)?.unwrap_or_default().to_owned(),
    };

    let replied = app.client.post(ROLLBACK_PATH, &[], &request).await;
    let mut plan: Plan = replied.map_err(history::explained)?;
    let release = plan.restores.unwrap_or_default();
    if let Some(refusal) = &plan.refusal {
        return Err(CliError::refused(format!(
            "cannot roll back to release {release}: {} {}: {}. Nothing was changed",
            refusal.kind.name(),
            refusal.name,
            refusal.message
        )));
    }

    if format != Some(Format::Json) {
        let verb = if request.dry_run {
            "Would roll"
        } else {
            "Rolling"
        };
        app.say(format_args!(
            "{verb} back stack {stack} to release {release}"
        ))?;
    }
    if let Some(format) = format {
        return plan::show(app, &plan, format);
    }
    plan.token.clear();
    plan::show(app, &plan, Format::Text)?;
    if matches.on("detach") {
        return Ok(());
    }

    let is_awaited = |action| matches!(action, PlanAction::Create | PlanAction::Update);
    let steps = plan.steps.into_iter();
    let changed = steps.filter(|step| step.kind == PlanKind::Service && is_awaited(step.action));
    let services = identified(app, stack, changed.map(|step| step.name).collect()).await?;
    wait::for_stack(app, &services, Goal::Rollback, true, matches).await
}
