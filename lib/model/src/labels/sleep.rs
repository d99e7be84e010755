//! The label with which an idle service sleeps, and the services that cannot.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use swarm_go::value::{boolean, given};

use super::node_wait;
use crate::types::{EndpointMode, Labels, Mount, MountKind, PublishMode, ServiceSpec};

/// The prefix of the label.
pub const PREFIX: &str = "swarm.sleep.";
/// The label of a service, with its idle time.
pub const AFTER: &str = "swarm.sleep.after";
/// The shortest idle time. Nodes report at most once a second.
const SHORTEST: Duration = Duration::from_secs(10);
/// An interval of health checks with which a wake outlasts the timeout of many clients.
const SLOW_CHECK: Duration = Duration::from_secs(15);

/// The idle time after which a service sleeps; `None` if it never does.
pub fn after(labels: &Labels) -> Result<Option<Duration>, String> {
    let Some(value) = labels.get(AFTER).and_then(|it| given(it)) else {
        return Ok(None);
    };
    match node_wait::duration(value) {
        Some(time) if time >= SHORTEST => Ok(Some(time)),
        Some(_) | None => Err(format!(
            "label {AFTER}: {value:?} is not a duration of at least 10s, like 90s, 15m or 24h"
        )),
    }
}

/// Whether the labels ask for sleep.
pub fn is_set(labels: &Labels) -> bool {
    after(labels).is_ok_and(|it| it.is_some())
}

/// The refusal of a service that cannot sleep, for this reason.
pub fn refusal(reason: &str) -> String {
    format!("label {AFTER}: this service cannot sleep, because {reason}")
}

/// Refuses the label on a service that no connection could wake, or that would lose data.
pub fn check(spec: &ServiceSpec) -> Result<(), String> {
    let endpoint = spec.endpoint.clone().unwrap_or_default();
    let publishes = |mode| endpoint.ports.iter().any(|it| it.publish_mode == mode);
    let is_anonymous =
        |it: &Mount| matches!(&it.kind, MountKind::Volume(it) if it.source.is_empty());
    let reason = if !is_set(&spec.annotations.labels) {
        return Ok(());
    } else if spec.mode.is_job() {
        "it is a job"
    } else if spec.mode.is_per_node() {
        "it is a global service"
    } else if endpoint.mode == EndpointMode::DnsRoundRobin {
        "its endpoint mode is dnsrr: without tasks its name would have no address"
    } else if publishes(PublishMode::Host) {
        "it publishes a port with mode=host, which only a running task has"
    } else if spec.task.node_network.is_some() {
        "its network is host, bridge or none, where it has no virtual IP"
    } else if spec.task.networks.is_empty() && !publishes(PublishMode::Ingress) {
        "it has no virtual IP: it needs a network or a published port"
    } else if spec.task.container.mounts.iter().any(is_anonymous) {
        "it has a volume without a name, which would be empty after every sleep"
    } else {
        return Ok(());
    };
    Err(refusal(reason))
}

/// The warnings about settings that keep a service from waking or sleeping.
pub(super) fn warnings(spec: &ServiceSpec) -> Vec<String> {
    let labels = &spec.annotations.labels;
    if !is_set(labels) {
        return Vec::new();
    }
    // Traefik ignores the case of its labels.
    let traefik = labels.iter().map(|(name, it)| (name.to_lowercase(), it));
    let traefik: Vec<_> = traefik.filter(|it| it.0.starts_with("traefik.")).collect();
    let says = |end: &str, wanted: bool| {
        (traefik.iter()).any(|it| it.0.ends_with(end) && boolean(it.1) == Some(wanted))
    };
    let is_routed = !traefik.is_empty() && !says("traefik.enable", false);
    let mut found = Vec::new();
    if is_routed && !says(".lbswarm", true) {
        found.push("Traefik drops the route of a sleeping service, so no request wakes it: add the label traefik.swarm.lbswarm=true".into());
    }
    if is_routed && traefik.iter().any(|it| it.0.contains(".healthcheck.")) {
        found.push("Traefik's health checks are traffic, and keep this service awake".into());
    }
    let check = spec.task.container.healthcheck.as_ref();
    let plan = crate::health_check::HealthPlan::of(check, None, &[]);
    if plan.is_some_and(|it| it.start_period.is_zero() && it.interval >= SLOW_CHECK) {
        found.push("every wake waits a whole interval for the first health check: add --health-start-period and --health-start-interval".into());
    }
    found
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::types::{
        EndpointSpec, NetworkAttachmentConfig, NodeNetwork, PortConfig, ServiceMode, VolumeMount,
    };

    fn sleeper(labels: &[(&str, &str)]) -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        let all = labels.iter().chain(&[(AFTER, "15m")]);
        spec.annotations.labels = all
            .map(|(name, it)| ((*name).into(), (*it).into()))
            .collect();
        spec.task.networks = vec![NetworkAttachmentConfig::default()];
        spec
    }

    fn publish(spec: &mut ServiceSpec, publish_mode: PublishMode) {
        spec.task.networks.clear();
        spec.endpoint.get_or_insert_default().ports = vec![PortConfig {
            publish_mode,
            ..PortConfig::default()
        }];
    }

    #[test]
    fn the_idle_time_is_at_least_ten_seconds() {
        let read = |value: &str| after(&[(AFTER.into(), value.into())].into());
        for (value, seconds) in [("10s", 10), (" 15m", 900), ("1d", 86_400)] {
            assert_eq!(read(value), Ok(Some(Duration::from_secs(seconds))));
        }
        for value in ["9s", "0", "15", "-1m", "true"] {
            assert!(read(value).unwrap_err().contains("at least 10s"), "{value}");
        }
        assert_eq!(read(""), Ok(None));
    }

    #[test]
    fn what_cannot_sleep_is_refused_by_name() {
        type Change = fn(&mut ServiceSpec);
        let dnsrr: Change = |it| {
            it.endpoint = Some(EndpointSpec {
                mode: EndpointMode::DnsRoundRobin,
                ..EndpointSpec::default()
            });
        };
        let anonymous: Change = |it| {
            it.task.container.mounts = vec![Mount {
                kind: MountKind::Volume(VolumeMount::default()),
                ..Mount::default()
            }];
        };
        let rows: [(Change, &str); 9] = [
            (anonymous, "a volume without a name"),
            (|_| {}, ""),
            (|it| publish(it, PublishMode::Ingress), ""),
            (|it| it.mode = ServiceMode::GlobalJob, "a job"),
            (|it| it.mode = ServiceMode::Global, "a global service"),
            (dnsrr, "dnsrr"),
            (|it| publish(it, PublishMode::Host), "mode=host"),
            (|it| it.task.node_network = Some(NodeNetwork::Host), "host"),
            (|it| it.task.networks.clear(), "no virtual IP"),
        ];
        for (change, reason) in rows {
            let mut spec = sleeper(&[]);
            change(&mut spec);
            let text = check(&spec).err().unwrap_or_default();
            assert!(text.contains(reason) && text.is_empty() == reason.is_empty());
            spec.annotations.labels.clear();
            assert_eq!(check(&spec), Ok(()));
        }
    }

    #[test]
    fn traefik_needs_the_virtual_ip_and_no_health_check() {
        const ON: (&str, &str) = ("traefik.enable", "true");
        const VIP: (&str, &str) = ("traefik.swarm.LBSwarm", "true");
        const CHECK: (&str, &str) = ("traefik.http.services.a.loadbalancer.healthCheck.path", "/");
        for (labels, expected) in [
            (&[][..], ""),
            (&[ON], "lbswarm=true"),
            (&[("traefik.enable", "false")], ""),
            (&[ON, VIP], ""),
            (&[ON, ("traefik.docker.lbswarm", "true")], ""),
            (&[ON, VIP, CHECK], "keep this service awake"),
        ] {
            let text = warnings(&sleeper(labels)).concat();
            assert!(text.contains(expected) && text.is_empty() == expected.is_empty());
        }
    }

    #[test]
    fn a_slow_first_health_check_gets_a_warning() {
        let mut spec = sleeper(&[]);
        let check = spec.task.container.healthcheck.get_or_insert_default();
        check.test = vec!["CMD".into(), "true".into()];
        assert!(warnings(&spec).concat().contains("--health-start-period"));
        let check = spec.task.container.healthcheck.get_or_insert_default();
        check.start_period = Duration::from_mins(1);
        assert_eq!(warnings(&spec), [""; 0]);
    }
}
