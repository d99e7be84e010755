//! The spellings of values that 0.4.0 cannot read. Its managers would ignore such a label, and its
//! agents would close the service's ports.

use alloc::{format, string::String, vec::Vec};

use swarm_go::value::list;

use super::{cron, node_wait, policy, start, table, traffic, volume};
use crate::{devices, network_options::ENCRYPTED_BY_DEFAULT, types::Labels};

const DRAIN_TIMEOUT: &str = "swarm.traffic.drain-timeout";

/// The first label with such a spelling, and its value.
pub(crate) fn first_new(labels: &Labels) -> Option<(&String, &String)> {
    labels.iter().find(|(name, value)| is_new(name, value))
}

/// Respells the labels of traffic and policy, because an agent of 0.4.0 can still join.
pub(super) fn respell_for_agents(labels: &mut Labels) {
    let drain_timeout = traffic::drain_timeout(Some(labels)).as_secs();
    for (name, value) in labels.iter_mut().filter(|it| is_new(it.0, it.1)) {
        *value = match name.as_str() {
            DRAIN_TIMEOUT => format!("{drain_timeout}s"),
            _ => list(value).collect::<Vec<_>>().join(","),
        };
    }
}

fn is_new(name: &str, value: &str) -> bool {
    let has_empty_entry = || value.split(',').any(|entry| entry.trim().is_empty());
    match table::find(name).map_or("", |label| label.name) {
        cron::SUSPEND | devices::PRIVILEGED | ENCRYPTED_BY_DEFAULT => {
            value.parse::<bool>().is_err()
        }
        node_wait::WAIT | volume::MAX_DOWNTIME | DRAIN_TIMEOUT => {
            let number = value.strip_suffix(['s', 'm', 'h']);
            value != node_wait::ALWAYS && number.is_none_or(|it| it.parse::<u32>().is_err())
        }
        cron::DEADLINE | cron::TIMEOUT => {
            value.is_empty() || value.contains('d') || value.trim() != value
        }
        cron::SCHEDULE => cron::has_new_syntax(value),
        devices::DEVICES => !value.trim().is_empty() && has_empty_entry(),
        "swarm.traffic.allow" | policy::ALLOW | policy::EGRESS | policy::ISOLATE | start::AFTER => {
            has_empty_entry()
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labels::review;

    #[test]
    fn labels_share_their_spellings_and_new_ones_are_recognised() {
        for (name, old, new) in [
            ("node.wait", "90m", "1h30m"),
            ("node.wait", "always", ""),
            ("volume.max-downtime", "90s", "1.5m"),
            ("traffic.drain-timeout", "1s", "500ms"),
            ("cron.timeout", "1h30m", "1d"),
            ("cron.deadline", "1h", ""),
            ("cron.suspend", "true", "yes"),
            ("cron.schedule", "*/5 * * * *", "0/5 * * * *"),
            ("cron.schedule", "@daily", "@every 1h"),
            ("container.privileged", "false", "0"),
            ("container.devices", "", "/dev/fuse,"),
            ("network.encrypted", "true", "True"),
            ("traffic.allow.80", "::1, ::2", "::1,"),
            ("policy.allow", "a, b", "a,,b"),
            ("start.after", "db:healthy", ""),
        ] {
            let name = format!("swarm.{name}");
            for value in [old, new] {
                let labels = Labels::from([(name.clone(), value.into())]);
                let kind = table::find(&name).unwrap().of[0];
                assert_eq!(review::check(kind, &labels), Ok(()));
                assert_eq!(first_new(&crate::labels::for_agents(&labels)), None);
                assert_eq!(first_new(&labels).is_some(), value == new, "{name}={value}");
            }
        }
    }
}
