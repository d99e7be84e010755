//! `docker update`: the limits and the restart policy of an existing container.

use core::mem::take;

use serde_json::json;
use swarm_derive::docker;

use super::{ContainerCreate, HostConfig};
use crate::{HttpError, json::is_default};

/// The request of `/containers/{id}/update`. A zero value leaves a setting as it is.
pub type ContainerUpdate = HostConfig;

/// The reply to it.
#[docker]
pub struct ContainerUpdated {
    /// Settings that have no effect.
    pub warnings: Vec<String>,
}

impl ContainerCreate {
    /// Applies an update, and returns warnings for the reply. After an error nothing has changed.
    pub fn update(&mut self, update: &ContainerUpdate) -> Result<Vec<String>, HttpError> {
        check_conflicts(&self.host_config, update)?;
        let (mut updated, mut rest) = (self.clone(), update.clone());
        let host = &mut updated.host_config;
        if rest.memory != 0 && host.memory_swap == 0 {
            // The default that the container has had so far.
            host.memory_swap = host.memory.saturating_mul(2);
        }
        rest.memory_swappiness = rest.memory_swappiness.filter(|value| *value != -1);
        rest.oom_kill_disable = rest.oom_kill_disable.filter(|disable| *disable);
        for (own, new) in [
            (&mut host.cpu_shares, &mut rest.cpu_shares),
            (&mut host.nano_cpus, &mut rest.nano_cpus),
            (&mut host.cpu_period, &mut rest.cpu_period),
            (&mut host.cpu_quota, &mut rest.cpu_quota),
            (&mut host.cpu_realtime_period, &mut rest.cpu_realtime_period),
            (
                &mut host.cpu_realtime_runtime,
                &mut rest.cpu_realtime_runtime,
            ),
            (&mut host.memory, &mut rest.memory),
            (&mut host.memory_swap, &mut rest.memory_swap),
            (&mut host.memory_reservation, &mut rest.memory_reservation),
        ] {
            take_if_set(own, new);
        }
        take_if_set(&mut host.cpuset_cpus, &mut rest.cpuset_cpus);
        take_if_set(&mut host.cpuset_mems, &mut rest.cpuset_mems);
        take_if_set(&mut host.blkio_weight, &mut rest.blkio_weight);
        take_if_set(&mut host.pids_limit, &mut rest.pids_limit);
        take_if_set(&mut host.restart_policy, &mut rest.restart_policy);
        let warnings = left_unchanged(host, &rest);
        updated.definition()?;
        *self = updated;
        Ok(warnings)
    }
}

fn take_if_set<T: Default + PartialEq>(own: &mut T, new: &mut T) {
    if !is_default(new) {
        *own = take(new);
    }
}

fn check_conflicts(own: &HostConfig, new: &HostConfig) -> Result<(), HttpError> {
    let swap = match own.memory_swap {
        0 => own.memory.saturating_mul(2),
        swap => swap,
    };
    let restarts = !matches!(new.restart_policy.name.as_str(), "" | "no");
    let conflicts = [
        (
            new.nano_cpus > 0 && own.cpu_period > 0,
            "Conflicting options: Nano CPUs cannot be updated as CPU Period has already been set",
        ),
        (
            new.nano_cpus > 0 && own.cpu_quota > 0,
            "Conflicting options: Nano CPUs cannot be updated as CPU Quota has already been set",
        ),
        (
            new.cpu_period > 0 && own.nano_cpus > 0,
            "Conflicting options: CPU Period cannot be updated as NanoCPUs has already been set",
        ),
        (
            new.cpu_quota > 0 && own.nano_cpus > 0,
            "Conflicting options: CPU Quota cannot be updated as NanoCPUs has already been set",
        ),
        (
            new.memory_swap == 0 && (0..new.memory).contains(&swap),
            "Memory limit should be smaller than already set memoryswap limit, update the memoryswap at the same time",
        ),
        (
            restarts && own.auto_remove,
            "Restart policy cannot be updated because AutoRemove is enabled for the container",
        ),
    ];
    let conflict = conflicts.into_iter().find(|(applies, _)| *applies);
    conflict.map_or(Ok(()), |(_, text)| Err(HttpError::new(409, text)))
}

/// Names the other settings, which Docker ignores too, unless the client only repeats them.
fn left_unchanged(own: &HostConfig, rest: &HostConfig) -> Vec<String> {
    let (own, rest, unset) = (json!(own), json!(rest), json!(HostConfig::default()));
    let members = rest.as_object().into_iter().flatten();
    members
        .filter(|(name, value)| **value != unset[*name] && **value != own[*name])
        .map(|(name, _)| format!("{name} is not updated: create the container again"))
        .collect()
}
