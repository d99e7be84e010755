//! The groups of a service's specification that flags write into. A group that is missing is
//! created, with the values that the swarm uses without it.

use swarm_api::container::spec::{ContainerSpec, DnsConfig};
use swarm_api::swarm::endpoint::EndpointSpec;
use swarm_api::swarm::service_spec::{ServiceSpec, UpdateConfig};
use swarm_api::swarm::task_spec::{
    Limits, Placement, ResourceRequirements, Resources, RestartPolicy,
};

/// An empty specification, with every group that has defaults.
fn defaults() -> ServiceSpec {
    ServiceSpec::from_core(&swarm_model::types::ServiceSpec::default(), true)
}

pub(in crate::commands::service) fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.task_template.container_spec.get_or_insert_default()
}

pub(in crate::commands::service) fn dns(spec: &mut ServiceSpec) -> &mut DnsConfig {
    container(spec).dns_config.get_or_insert_default()
}

pub(in crate::commands::service) fn placement(spec: &mut ServiceSpec) -> &mut Placement {
    spec.task_template.placement.get_or_insert_default()
}

pub(in crate::commands::service) fn resources(spec: &mut ServiceSpec) -> &mut ResourceRequirements {
    spec.task_template.resources.get_or_insert_default()
}

pub(in crate::commands::service) fn limits(spec: &mut ServiceSpec) -> &mut Limits {
    resources(spec).limits.get_or_insert_default()
}

pub(in crate::commands::service) fn reservations(spec: &mut ServiceSpec) -> &mut Resources {
    resources(spec).reservations.get_or_insert_default()
}

pub(in crate::commands::service) fn endpoint(spec: &mut ServiceSpec) -> &mut EndpointSpec {
    spec.endpoint_spec.get_or_insert_default()
}

pub(in crate::commands::service) fn restart(spec: &mut ServiceSpec) -> &mut RestartPolicy {
    let policy = || defaults().task_template.restart_policy.unwrap_or_default();
    spec.task_template.restart_policy.get_or_insert_with(policy)
}

pub(in crate::commands::service) fn updates(spec: &mut ServiceSpec) -> &mut UpdateConfig {
    spec.update_config
        .get_or_insert_with(|| defaults().update_config.unwrap_or_default())
}

pub(in crate::commands::service) fn rollbacks(spec: &mut ServiceSpec) -> &mut UpdateConfig {
    spec.rollback_config
        .get_or_insert_with(|| defaults().rollback_config.unwrap_or_default())
}
