//! The `oom_score_adj` of a task, from its memory reservation.
//!
//! The kernel kills the process with the largest sum of this number and its share of the memory, both
//! in thousandths. As in the kubelet (`pkg/kubelet/qos/policy.go`), the reserved share is subtracted,
//! so only memory beyond a reservation counts.
//!
//! The kubelet subtracts from 1000. Every task would then be killed before a standalone container or
//! a process of the host that leaks. So this subtracts from Docker's 0.

use crate::{host::HostFeatures, spec::ContainerSetup};

/// Just above the -998 of containerd's shims.
const MAX_PROTECTION: i64 = 997;
/// The least protection of a task that cannot exceed its reservation. The agent's unit has -500.
const GUARANTEED: i64 = 499;

/// The score with which the runtime starts the container.
pub(super) fn of(setup: &ContainerSetup, host: &HostFeatures) -> i64 {
    match protection(setup, host) {
        Some(protection) if !host.refuses_negative_oom_scores => -protection,
        Some(_) | None => setup.spec.oom_score_adj,
    }
}

/// How far the score is below that of a container without a reservation. `None` if the user has set it.
pub(crate) fn protection(setup: &ContainerSetup, host: &HostFeatures) -> Option<i64> {
    if setup.spec.oom_score_adj != 0 {
        return None;
    }
    let reserved = setup.resources.reservations.memory_bytes;
    if reserved <= 0 || setup.standalone.is_some() {
        return Some(0);
    }
    let is_guaranteed = (1..=reserved).contains(&setup.resources.limits.memory_bytes);
    let least = if is_guaranteed { GUARANTEED } else { 1 };
    let share = reserved.saturating_mul(1000).checked_div(host.memory_bytes);
    Some(share.unwrap_or(0).clamp(least, MAX_PROTECTION))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_lowers_the_score_of_a_task_unless_the_user_has_set_one() {
        for (reserved, limit, own, is_standalone, expected) in [
            (0, 0, 0, false, [0, 0]),
            (0, 500, 0, false, [0, 0]),
            (1, 0, 0, false, [-1, 0]),
            (1000, 2000, 0, false, [-250, 0]),
            (1000, 1000, 0, false, [-499, 0]),
            (3000, 3000, 0, false, [-750, 0]),
            (i64::MAX, 0, 0, false, [-997, 0]),
            (1000, 0, 7, false, [7, 7]),
            (1000, 0, 0, true, [0, 0]),
        ] {
            let mut setup = ContainerSetup::default();
            setup.spec.oom_score_adj = own;
            setup.standalone = is_standalone.then(Default::default);
            setup.resources.reservations.memory_bytes = reserved;
            setup.resources.limits.memory_bytes = limit;
            let hosts = [false, true].map(|refuses_negative_oom_scores| HostFeatures {
                memory_bytes: 4000,
                refuses_negative_oom_scores,
                ..HostFeatures::default()
            });
            assert_eq!(
                hosts.map(|it| of(&setup, &it)),
                expected,
                "{reserved} of {limit}"
            );
        }
    }
}
