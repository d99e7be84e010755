//! Finds a manager whose process runs, and no longer replies to anything.

use std::{path::Path, time::Duration};

use swarm_proto::{
    client::LocalClient,
    tls::{self, is_key_sealed},
};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{info, warn};

const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// Shorter than the keepalive of the channel, whose expiry looks like any other failure.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The probes in a row that have to time out, which takes a minute. They are counted and not timed,
/// because the whole host may have been suspended.
const MISSED_PROBES: u32 = 6;

#[derive(Clone, Copy, Debug)]
enum Probe {
    Replied,
    /// The call has failed at once, as when the agent has no descriptor left.
    Failed,
    TimedOut,
}

/// The probes in a row that have timed out. `None` until the first reply, because a manager may
/// need long to open its state, and would never finish if it were restarted meanwhile.
#[derive(Debug, Default)]
struct Silence(Option<u32>);

impl Silence {
    /// Returns whether the manager hangs.
    fn note(&mut self, probe: Probe) -> bool {
        self.0 = match probe {
            Probe::Replied => Some(0),
            Probe::Failed => self.0.map(|_| 0),
            Probe::TimedOut => self.0.map(|missed| missed.saturating_add(1)),
        };
        self.0 >= Some(MISSED_PROBES)
    }
}

/// Resolves when a manager hangs and should be killed. With autolock it would come back locked, so
/// that is left to the operator.
pub(super) async fn until_hung(socket: &Path, certificates: &Path) {
    let mut ticks = interval(PROBE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut silence = Silence::default();
    loop {
        ticks.tick().await;
        let manager = LocalClient::new(tls::unix(socket));
        let probe = match timeout(PROBE_TIMEOUT, manager.status()).await {
            Ok(Ok(_)) => Probe::Replied,
            Ok(Err(_)) => Probe::Failed,
            Err(_) => Probe::TimedOut,
        };
        if silence.0.is_none() && matches!(probe, Probe::Replied) {
            info!("the manager replies, and is restarted if it hangs");
        }
        if !silence.note(probe) {
            continue;
        }

        if matches!(is_key_sealed(certificates), Ok(false)) {
            return;
        }
        warn!(
            finding = "retry",
            "the manager has not replied for a minute or more; kill its process, then unlock it"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::{Probe::*, *};

    fn hangs(runs: &[(Probe, usize)]) -> bool {
        let mut silence = Silence::default();
        let mut probes = (runs.iter()).flat_map(|(probe, count)| vec![*probe; *count]);
        probes.any(|probe| silence.note(probe))
    }

    #[test]
    fn only_a_manager_that_has_replied_and_then_is_silent_for_a_minute_hangs() {
        assert!(hangs(&[(Failed, 1), (Replied, 1), (TimedOut, 6)]));
        assert!(!hangs(&[
            (Replied, 1),
            (TimedOut, 5),
            (Replied, 1),
            (TimedOut, 5)
        ]));
        assert!(!hangs(&[(Replied, 1), (Failed, 100)]));
        assert!(!hangs(&[(Failed, 1), (TimedOut, 100)]));
    }

    /// Only a warning that is repeated becomes a finding of the kind "retry".
    #[test]
    fn a_manager_that_is_not_restarted_hangs_at_every_probe_until_it_replies() {
        let mut silence = Silence(Some(MISSED_PROBES - 1));
        let found = [TimedOut, TimedOut, TimedOut, Replied].map(|probe| silence.note(probe));
        assert_eq!(found, [true, true, true, false]);
    }
}
