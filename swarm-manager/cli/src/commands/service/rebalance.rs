//! `service rebalance`. The leader makes the moves, so the command ends once it has shown them.

use swarm_api::swarm::extensions::rebalance::{DRY_RUN, PATH, RebalancePlan, RebalanceRequest};

use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::{append, escape, table::align};

pub(super) fn flags() -> Vec<Flag> {
    let help = "Show the moves, and why other services stay, without moving a task";
    vec![flag(DRY_RUN, Kind::Bool, help)]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let is_dry = matches.on(DRY_RUN);
    let request = RebalanceRequest {
        services: matches.args.clone(),
    };
    let query = [(DRY_RUN, if is_dry { "1" } else { "0" })];
    let plan = app.client.post(PATH, &query, &request).await?;
    app.put(&text(&escape::fields(plan), is_dry)?)
}

fn text(plan: &RebalancePlan, is_dry: bool) -> Result<String, CliError> {
    let mut moves = String::from("TASK\tFROM\tTO\n");
    for it in &plan.moves {
        append(
            &mut moves,
            format_args!("{}\t{}\t{}\n", it.task, it.from, it.to),
        );
    }
    let mut stays = String::from("SERVICE\tSTAYS BECAUSE\n");
    let waits = if is_dry {
        " (a request would wait)"
    } else {
        " (the request waits)"
    };
    for it in &plan.stays {
        let more = if it.waits { waits } else { "" };
        append(
            &mut stays,
            format_args!("{}\t{}{more}\n", it.name, it.reason),
        );
    }
    let mut parts = vec![if plan.moves.is_empty() {
        "No task can move now.\n".to_owned()
    } else {
        align(&moves, 10, 3)?
    }];
    if !plan.stays.is_empty() {
        parts.push(align(&stays, 10, 3)?);
    }
    if !is_dry && !plan.moves.is_empty() {
        parts.push("The tasks move one at a time. service ps shows the progress.\n".to_owned());
    }
    Ok(parts.join("\n"))
}

#[cfg(test)]
mod tests {
    use swarm_api::swarm::extensions::rebalance::StayingService;

    use super::*;

    #[test]
    fn a_plan_without_moves_says_so_and_names_the_requests_that_wait() {
        let stays = vec![StayingService {
            name: "web".to_owned(),
            reason: "its update is not finished".to_owned(),
            waits: true,
            ..StayingService::default()
        }];
        let moves = Vec::new();
        assert_eq!(
            text(&RebalancePlan { moves, stays }, false).unwrap(),
            "No task can move now.

SERVICE   STAYS BECAUSE
web       its update is not finished (the request waits)
"
        );
    }
}
