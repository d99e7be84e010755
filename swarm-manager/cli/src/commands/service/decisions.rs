//! The controllers' decisions about a service, as text for people.

use jiff::Timestamp;
use swarm_api::swarm::decision::Decision;

use crate::format::text::short_id;
use crate::format::{append, escape, time};

/// A line for each decision, oldest first, in aligned columns.
pub(super) fn lines(decisions: &[Decision], now: Timestamp) -> Vec<String> {
    let age = |it: &Decision| format!("{} ago", time::age(&it.time, now).to_lowercase());
    let action = |it: &Decision| format!("{}: {}", it.controller, it.action);
    let ages = decisions.iter().map(|it| age(it).len()).max().unwrap_or(0);
    let actions = decisions.iter().map(|it| action(it).len());
    let actions = actions.max().unwrap_or(0);
    let line = |it: &Decision| {
        let mut line = format!(
            " {:ages$}   {:actions$}   {}",
            age(it),
            action(it),
            it.message
        );
        if !it.detail.is_empty() {
            append(&mut line, format_args!(" ({})", it.detail));
        }
        if !it.task_id.is_empty() {
            append(&mut line, format_args!(" (task {})", short_id(&it.task_id)));
        }
        escape::line(&line)
    };
    decisions.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_decision_is_one_line_with_its_age_action_and_reason() {
        let decisions: Vec<Decision> = serde_json::from_value(json!([
            {
                "Time": "2026-12-30T03:00:00Z", "Controller": "versions", "Action": "roll",
                "Message": "has a new version", "Detail": "secret a\nb",
            },
            {
                "Time": "2026-12-30T03:09:55Z", "Controller": "cron", "Action": "fail",
                "Message": "the run has failed", "TaskID": "0123456789abcdefghijklmno",
            },
        ]))
        .unwrap();
        assert_eq!(
            lines(&decisions, "2026-12-30T03:10:00Z".parse().unwrap()),
            [
                r" 10 minutes ago   versions: roll   has a new version (secret a\nb)",
                " 5 seconds ago    cron: fail       the run has failed (task 0123456789ab)",
            ]
        );
    }
}
