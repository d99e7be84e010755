//! The node's warnings about a flow table that is nearly full, and about refused connections.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_abi::maps::DropCount;
use swarm_abi::verdict::DropReason;
use swarm_model::types::{Condition, ConditionKind};

use crate::maps::pressure::MapPressure;

/// For how long a refusal is reported, so that an alert notices a burst.
const REPORTED: Duration = Duration::from_mins(5);

const TABLE_FULL: &str = "the data path's map flows is full: raise --conntrack-max";
const NO_PORT: &str = "outbound connections to one address and port have used up the SNAT ports: `swarm-manager drops` names them. Reuse connections, or spread the tasks over more nodes";

/// Drops from before the agent has `started` do not count, because a restart applies the remedy. Both
/// times are of the programs' clock.
pub(crate) fn of_sweep(
    pressure: &[MapPressure],
    drops: &BTreeMap<DropReason, DropCount>,
    started: Duration,
    now: Duration,
) -> Vec<Condition> {
    let since = started.max(now.saturating_sub(REPORTED));
    let is_recent = |count: &DropCount| Duration::from_nanos(count.last.time_ns) >= since;
    let has_dropped = |reason| drops.get(&reason).is_some_and(is_recent);
    let crowded = |it| {
        Condition::new(
            ConditionKind::FlowTableCrowded,
            format!("{it}: raise --conntrack-max"),
        )
    };
    let mut all = if has_dropped(DropReason::TableFull) {
        vec![Condition::new(ConditionKind::FlowsRefused, TABLE_FULL)]
    } else {
        pressure.iter().map(crowded).collect()
    };
    all.extend(has_dropped(DropReason::PortsExhausted).then(|| Condition::other(NO_PORT)));
    all
}

#[cfg(test)]
mod tests {
    use swarm_abi::maps::names;

    use super::*;

    #[test]
    fn a_refusal_is_reported_for_five_minutes_or_until_a_restart() {
        use ConditionKind::{FlowTableCrowded, FlowsRefused, Other};
        let pressure = [MapPressure {
            map: names::PORT_FLOWS,
            wanted: 95,
            capacity: 100,
        }];
        let mut count = DropCount::default();
        count.last.time_ns = 100_000_000_000;
        for (reason, times_s, expected) in [
            (DropReason::TableFull, [0, 399], &[FlowsRefused][..]),
            (DropReason::TableFull, [0, 401], &[FlowTableCrowded]),
            (DropReason::TableFull, [110, 140], &[FlowTableCrowded]),
            (DropReason::NoFlow, [0, 140], &[FlowTableCrowded]),
            (
                DropReason::PortsExhausted,
                [0, 140],
                &[FlowTableCrowded, Other],
            ),
        ] {
            let [started, now] = times_s.map(Duration::from_secs);
            let found = of_sweep(&pressure, &[(reason, count)].into(), started, now);
            let kinds: Vec<_> = found.iter().map(|it| it.kind).collect();
            assert_eq!(kinds, expected, "{reason:?} {times_s:?}");
        }
    }
}
