//! Refusals of what a specification says about jobs, health checks, logs, resources and networks of
//! nodes.

use swarm_model::types::{
    GenericResource, Healthcheck, LogDriver, NodeNetwork, ResourceRequirements, UpdateConfig,
};

use super::*;

fn job(max_concurrent: u64, total_completions: u64) -> ServiceSpec {
    changed(|spec| {
        spec.mode = ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        };
    })
}

fn checked(check: Healthcheck) -> ServiceSpec {
    changed(|spec| spec.task.container.healthcheck = Some(check))
}

#[test]
fn what_jobs_health_checks_and_log_drivers_cannot_do_is_refused() {
    let mut cluster = Cluster::new(&["n1"]);
    let with_update = ServiceSpec {
        update: Some(UpdateConfig::default()),
        ..job(1, 1)
    };
    let with_rollback = ServiceSpec {
        rollback: Some(UpdateConfig::default()),
        mode: ServiceMode::GlobalJob,
        ..job(1, 1)
    };
    let micro = Duration::from_micros(1);
    let check = Healthcheck::default();
    let interval = checked(Healthcheck {
        interval: micro,
        ..check.clone()
    });
    let start = checked(Healthcheck {
        start_interval: micro,
        ..check.clone()
    });
    let retries = checked(Healthcheck {
        retries: -1,
        ..check
    });
    let driver = changed(|spec| {
        spec.task.log_driver = Some(LogDriver {
            name: "gcplogs".to_string(),
            ..LogDriver::default()
        });
    });
    for (spec, text) in [
        (with_update, "Jobs may not have an update config"),
        (with_rollback, "Jobs may not have a rollback config"),
        (
            job(u64::MAX, 1),
            "Maximum concurrent jobs must not be negative",
        ),
        (
            job(1, u64::MAX),
            "Total completed jobs must not be negative",
        ),
        (
            interval,
            "ContainerSpec: Interval in HealthConfig cannot be less than 1ms",
        ),
        (
            start,
            "ContainerSpec: StartInterval in HealthConfig cannot be less than 1ms",
        ),
        (
            retries,
            "ContainerSpec: Retries in HealthConfig cannot be negative",
        ),
        (driver, "the log driver 'gcplogs' is not supported"),
    ] {
        let refused = refusal(&mut cluster, spec);
        assert_eq!(refused, (Code::InvalidArgument, text.to_string()));
    }
}

#[test]
fn what_a_network_of_the_node_cannot_do_is_refused() {
    let mut cluster = Cluster::new(&["n1"]);
    let on = |network: NodeNetwork, edit: fn(&mut ServiceSpec)| {
        changed(|spec| {
            spec.task.node_network = Some(network);
            edit(spec);
        })
    };
    let publishes = |network, mode, published| {
        let mut spec = on(network, |_| {});
        let mut port = port(published, 80);
        port.publish_mode = mode;
        spec.endpoint = Some(publish(&[port]));
        spec
    };
    for (spec, text) in [
        (
            on(NodeNetwork::Host, |spec| {
                spec.task.networks = [attach(&id("n"))].into();
            }),
            "a service on the network bridge, host or none cannot be attached to other networks",
        ),
        (
            on(NodeNetwork::Host, |spec| {
                let sysctl = ("net.core.somaxconn".to_string(), "1".to_string());
                spec.task.container.sysctls = [sysctl].into();
            }),
            "sysctl \"net.core.somaxconn\" not allowed in host network namespace",
        ),
        (
            publishes(NodeNetwork::None, PublishMode::Ingress, 80),
            "a service on the network none cannot publish ports",
        ),
        (
            publishes(NodeNetwork::Host, PublishMode::Ingress, 80),
            "port 80 cannot be published with ingress mode: tasks on the network host are reached at the addresses of their nodes. Use mode=host",
        ),
    ] {
        let refused = refusal(&mut cluster, spec);
        assert_eq!(refused, (Code::InvalidArgument, text.to_string()));
    }
    for spec in [
        publishes(NodeNetwork::Bridge, PublishMode::Ingress, 80),
        publishes(NodeNetwork::Host, PublishMode::Host, 8080),
    ] {
        let id = cluster.create(spec).unwrap();
        let remove = remove_service(&cluster.store, &id, cluster.now).unwrap();
        cluster.commit(remove);
    }
}

#[test]
fn what_is_said_of_swap_space_and_resources_is_checked() {
    let mut cluster = Cluster::new(&["n1"]);
    let wants =
        |edit: fn(&mut ResourceRequirements)| changed(|spec| edit(&mut spec.task.resources));
    let gpu = |count| GenericResource::Counted {
        kind: "GPU".to_string(),
        count,
    };
    let asks = |wanted: &[GenericResource]| {
        changed(|spec| spec.task.resources.generic_reservations = wanted.to_vec())
    };
    for (spec, text) in [
        (
            wants(|resources| resources.swap_bytes = Some(1)),
            "a swap limit requires a memory limit",
        ),
        (
            wants(|resources| resources.memory_swappiness = Some(101)),
            "invalid memory swappiness value 101: it is between 0 and 100, or -1 for the node's",
        ),
        (
            asks(&[gpu(0)]),
            "invalid generic-resource request `GPU=0`: it asks for at least 1",
        ),
        (
            asks(&[gpu(1), gpu(2)]),
            "generic-resource GPU is named more than once",
        ),
    ] {
        let refused = refusal(&mut cluster, spec);
        assert_eq!(refused, (Code::InvalidArgument, text.to_string()));
    }
}

#[test]
fn a_service_never_becomes_a_job() {
    let mut cluster = Cluster::new(&["n1"]);
    let service = cluster.create(service_spec("web", 1)).unwrap();
    let version = cluster.service(&service).meta.version;
    let refused = update_service(
        &cluster.store,
        &service,
        version,
        job(1, 1),
        false,
        "admin",
        cluster.now,
    );
    let text = "service mode change is not allowed";
    assert_eq!(refused.unwrap_err().message, text);
}
