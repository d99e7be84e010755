//! The timing of sessions, which follows from the cluster's heartbeat period and its size.

use core::time::Duration;

use swarm_model::{store::Store, types::ClusterSpec};

/// Shortest time between heartbeats of one agent.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// Heartbeats in a heartbeat period.
const PER_PERIOD: u32 = 10;
/// Missed heartbeats after which a silent node is down.
const MISSED_HEARTBEATS: u32 = 5;
/// Heartbeat periods within which a node must reconnect after its session was closed or the leader
/// changed.
const GRACE_PERIODS: u32 = 3;
/// The times grow in steps of so many nodes, because each step is a message to every agent.
const NODES_PER_STEP: usize = 200;
/// The least heartbeat period for each step: 2,000 heartbeats a second from all nodes together.
const PERIOD_PER_STEP: Duration = Duration::from_secs(1);
/// The reconnect window for each step: about 700 new sessions a second.
const WINDOW_PER_STEP: Duration = Duration::from_millis(300);

/// The intervals of a cluster's sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatTimes {
    /// Between two heartbeats of an agent.
    pub interval: Duration,
    /// Silence after which a node is down.
    pub silence: Duration,
    /// Time to reconnect after a closed session or a change of leader.
    pub grace: Duration,
    /// The time over which agents spread their reconnects.
    pub reconnect_window: Duration,
}

impl HeartbeatTimes {
    /// The intervals for a cluster of so many nodes, whatever their state.
    pub fn new(spec: &ClusterSpec, nodes: usize) -> Self {
        let steps = u32::try_from(nodes / NODES_PER_STEP).unwrap_or(u32::MAX);
        let least = PERIOD_PER_STEP.saturating_mul(steps);
        let period = if least / PER_PERIOD > MIN_INTERVAL {
            spec.heartbeat_period.max(least)
        } else {
            spec.heartbeat_period
        };
        let interval = (period / PER_PERIOD).max(MIN_INTERVAL);
        let silence = interval.saturating_mul(MISSED_HEARTBEATS);
        Self {
            interval,
            silence,
            grace: period.saturating_mul(GRACE_PERIODS).max(silence),
            reconnect_window: WINDOW_PER_STEP.saturating_mul(steps),
        }
    }

    /// The intervals for the cluster in a store.
    pub fn of(store: &Store) -> Self {
        let nodes = store.nodes().len();
        match store.cluster() {
            Some(cluster) => Self::new(&cluster.spec, nodes),
            None => Self::new(&ClusterSpec::default(), nodes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_follow_from_the_heartbeat_period_and_the_number_of_nodes() {
        for (period, nodes, millis) in [
            (5, 3, [500, 2500, 15_000, 0]),
            (1, 3, [500, 2500, 3000, 0]),
            (60, 3, [6000, 30_000, 180_000, 0]),
            (1, 1000, [500, 2500, 3000, 1500]),
            (5, 1199, [500, 2500, 15_000, 1500]),
            (5, 1200, [600, 3000, 18_000, 1800]),
            (5, 5000, [2500, 12_500, 75_000, 7500]),
            (60, 5000, [6000, 30_000, 180_000, 7500]),
        ] {
            let spec = ClusterSpec {
                heartbeat_period: Duration::from_secs(period),
                ..ClusterSpec::default()
            };
            let it = HeartbeatTimes::new(&spec, nodes);
            let times = [it.interval, it.silence, it.grace, it.reconnect_window];
            let expected = millis.map(Duration::from_millis);
            assert_eq!(times, expected, "{period} s, {nodes} nodes");
        }
    }

    #[test]
    fn the_rate_of_all_heartbeats_has_a_cap_and_no_reconnect_window_outlasts_a_node() {
        for nodes in 0..20_000 {
            let times = HeartbeatTimes::new(&ClusterSpec::default(), nodes);
            let rate = u128::try_from(nodes).unwrap() * 1000 / times.interval.as_millis();
            assert!(rate < 2400, "{nodes} nodes: {rate}/s");
            assert!(times.reconnect_window + times.interval < times.silence);
        }
    }
}
