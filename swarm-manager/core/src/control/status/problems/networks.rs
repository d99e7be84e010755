//! The problems of networks.

use alloc::format;

use swarm_model::{
    host_routes,
    requests::{Advice, Problem, ProblemKind},
    store::Store,
    types::{NetworkSpec, STACK_LABEL},
};

pub(super) fn problems(store: &Store) -> impl Iterator<Item = Problem> {
    store.networks().filter_map(|network| {
        let (spec, name) = (&network.spec, &network.spec.annotations.name);
        let cause = host_routes::overlap(spec, network.allocation?.subnet, store.nodes())?;
        let summary = format!("the network {name} overlaps a network of the hosts");
        let problem = Problem::new(ProblemKind::SubnetOverlap, Problem::SWARM, summary);
        Some(problem.because(cause).then(remedy(spec)))
    })
}

/// The remedy has no complete `network create`, which would drop encryption and isolation.
fn remedy(spec: &NetworkSpec) -> Advice {
    let name = &spec.annotations.name;
    let stack = spec.annotations.labels.get(STACK_LABEL);
    match stack.filter(|stack| !stack.starts_with('-')) {
        Some(stack) => Advice::new(
            "swarm-manager stack rm {}   # stops it; then deploy it again, with a free subnet if its file names one",
            [stack],
        ),
        None => Advice::new(
            "swarm-manager network inspect {}   # then remove it, and create it with the same options and labels and a free --subnet",
            [name],
        ),
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::{String, ToString as _};

    use super::*;

    #[test]
    fn the_remedy_for_an_overlap_creates_no_bare_network() {
        let mut spec = NetworkSpec::default();
        spec.annotations.name = "back".into();
        let command = |spec: &NetworkSpec| {
            let remedy = remedy(spec).to_string();
            remedy.split("   #").take(1).collect::<String>()
        };
        assert_eq!(command(&spec), "swarm-manager network inspect back");
        spec.annotations
            .labels
            .insert(STACK_LABEL.into(), "shop".into());
        assert_eq!(command(&spec), "swarm-manager stack rm shop");
        spec.annotations
            .labels
            .insert(STACK_LABEL.into(), "shop test".into());
        assert_eq!(command(&spec), "swarm-manager stack rm 'shop test'");
    }
}
