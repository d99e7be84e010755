//! The text of `status`.

use jiff::Timestamp;
use swarm_api::swarm::extensions::problem::{Problem, Status, StatusCounts};

use crate::format::{escape, time};

/// The most problems that are printed.
const LISTED: usize = 20;

pub(super) fn text(status: &Status, now: Timestamp) -> String {
    let mut lines = vec![format!("Managers:   {}", managers(status))];
    let titles = ["Nodes:", "Services:", "Data path:"];
    let known = status.counts.as_ref().map(counts);
    for (at, title) in titles.into_iter().enumerate() {
        let value = known.as_ref().map_or("unknown", |all| &all[at]);
        lines.push(format!("{title:<12}{value}"));
    }
    for (address, holder) in &status.ingress_addresses {
        let holder = if holder.is_empty() { "no node" } else { holder };
        lines.push(format!("Ingress:    {address} is on {holder}"));
    }
    lines.extend(status.last_backup.as_deref().map(|last| match last {
        "" => "Backups:    none is complete yet".to_owned(),
        last => format!(
            "Backups:    the last one is {} old",
            time::age(last, now).to_lowercase()
        ),
    }));
    let problems = by_cause(&status.problems);
    for same in problems.iter().take(LISTED) {
        lines.push(String::new());
        lines.extend(problem(same));
    }
    lines.push(String::new());
    lines.push(match problems.len() {
        0 => "No problems.".to_owned(),
        count @ ..=LISTED => format!("{}.", plural(count as u64, "problem")),
        count => format!("{count} problems. `--format json` lists all."),
    });
    (lines.iter()).fold(String::new(), |text, line| {
        text + &escape::line(line) + "\n"
    })
}

fn managers(status: &Status) -> String {
    let all = &status.managers;
    if all.is_empty() {
        return "unknown".to_owned();
    }
    let missing = all.iter().filter(|it| !it.reachable);
    let missing: Vec<&str> = missing.map(|it| it.name.as_str()).collect();
    let mut parts = vec![format!(
        "{} of {} reachable",
        all.len() - missing.len(),
        all.len()
    )];
    parts.push(match all.iter().find(|it| it.leader) {
        Some(leader) => format!("{} leads", leader.name),
        None => "no leader".to_owned(),
    });
    parts.extend((!missing.is_empty()).then(|| format!("missing: {}", missing.join(", "))));
    parts.join(", ")
}

fn counts(it: &StatusCounts) -> [String; 3] {
    let (running, desired) = (it.running_tasks, it.desired_tasks);
    let jobs = (it.jobs > 0).then(|| format!("; {}", plural(it.jobs, "job")));
    let paths = match (it.probing_nodes, it.faulty_paths) {
        _ if it.ready_nodes < 2 => "no other node to probe".to_owned(),
        (0 | 1, _) => "not probed, which needs the ingress network".to_owned(),
        (nodes, 0) => format!("probes between {nodes} nodes find no fault"),
        (nodes, faults) => format!(
            "probes between {nodes} nodes find {}",
            plural(faults, "faulty path")
        ),
    };
    [
        format!("{} of {} ready", it.ready_nodes, it.nodes),
        format!(
            "{}, with {running} of {desired} tasks running{}",
            it.services,
            jobs.unwrap_or_default()
        ),
        paths,
    ]
}

fn plural(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Joins the problems of an object that have one cause, such as a failed health check and the
/// replica that it has cost.
fn by_cause(problems: &[Problem]) -> Vec<Vec<&Problem>> {
    let mut groups: Vec<Vec<&Problem>> = Vec::new();
    let mut places = std::collections::BTreeMap::new();
    for it in problems {
        // The paths of one node have one text as their cause.
        let is_joined = it.object == "service" && !it.cause.is_empty();
        let key = (&it.id, &it.cause, (!is_joined).then_some(groups.len()));
        let at = *places.entry(key).or_insert(groups.len());
        groups.resize_with(groups.len().max(at + 1), Vec::new);
        groups[at].push(it);
    }
    groups
}

/// The worst of a group comes first, and the last one is the most specific.
fn problem(same: &[&Problem]) -> Vec<String> {
    let (Some(first), Some(last)) = (same.first(), same.last()) else {
        return Vec::new();
    };
    let summaries: Vec<&str> = same.iter().map(|it| it.summary.as_str()).collect();
    let subject = format!("{} {}", first.object, first.name);
    let (severity, subject) = (first.severity.to_uppercase(), subject.trim_end());
    let mut lines = vec![format!(
        "{severity:<8} {subject}: {}",
        summaries.join(", and ")
    )];
    lines.extend((!first.cause.is_empty()).then(|| format!("  cause: {}", first.cause)));
    lines.extend((!last.remedy.is_empty()).then(|| format!("  next:  {}", last.remedy)));
    lines
}

#[cfg(test)]
mod tests {
    use swarm_api::swarm::extensions::problem::ManagerSummary;

    use super::*;

    fn of_web(severity: &str, summary: &str, remedy: &str) -> Problem {
        Problem {
            severity: severity.to_owned(),
            object: "service".to_owned(),
            id: "w".to_owned(),
            name: "web".to_owned(),
            summary: summary.to_owned(),
            cause: "refused\x1b[2J".to_owned(),
            remedy: remedy.to_owned(),
            ..Problem::default()
        }
    }

    #[test]
    fn problems_with_one_cause_are_printed_once_below_the_state_of_the_swarm() {
        let manager = |name: &str, leader| ManagerSummary {
            name: name.to_owned(),
            leader,
            reachable: leader,
            ..ManagerSummary::default()
        };
        let mut status = Status {
            ingress_addresses: [].into(),
            last_backup: None,
            has_quorum: true,
            managers: vec![manager("a", true), manager("b", false)],
            counts: Some(StatusCounts {
                nodes: 3,
                ready_nodes: 2,
                probing_nodes: 2,
                faulty_paths: 1,
                services: 1,
                running_tasks: 0,
                desired_tasks: 2,
                jobs: 1,
            }),
            problems: vec![
                of_web("error", "0 of 2 replicas run", "ps"),
                of_web("warning", "web.1 is unhealthy", "logs"),
            ],
            warning: None,
        };
        let cause = format!("  cause: {}", escape::line("refused\x1b[2J"));
        assert_eq!(
            text(&status, Timestamp::UNIX_EPOCH)
                .lines()
                .collect::<Vec<_>>(),
            [
                "Managers:   1 of 2 reachable, a leads, missing: b",
                "Nodes:      2 of 3 ready",
                "Services:   1, with 0 of 2 tasks running; 1 job",
                "Data path:  probes between 2 nodes find 1 faulty path",
                "",
                "ERROR    service web: 0 of 2 replicas run, and web.1 is unhealthy",
                &cause,
                "  next:  logs",
                "",
                "1 problem.",
            ]
        );
        status.problems = vec![Problem::default(); 1000];
        let long = text(&status, Timestamp::UNIX_EPOCH);
        assert!(long.lines().count() < 50, "{long}");
        assert!(long.ends_with("1000 problems. `--format json` lists all.\n"));
    }
}
