//! The metrics that only this node's agent has: its data path, and the Raft log of its manager.

mod traffic;

use std::{path::Path, time::Duration};

use swarm_abi::{maps::ServiceStats, verdict::DropReason};
use swarm_agent_datapath::{Counters, DataPath, DataPathError, inspect::map_usage::UsageTable};
use swarm_agent_engine_api::HostError;
use swarm_api::system::metrics::{Kind, Metrics};
use swarm_model::agent_call::PolicyTraffic;

use crate::{
    cluster::membership::{Member, failed},
    inspect::names::Names,
};

/// The labels of each backend, what was counted for it, and whether it is ejected.
type Backends = Vec<([(&'static str, String); 4], ServiceStats, bool)>;

/// Name, description and value of a counter.
type BackendCounter = (&'static str, &'static str, fn(&ServiceStats) -> u64);

const BACKEND_COUNTERS: [BackendCounter; 7] = [
    (
        "swarm_service_ejections_total",
        "How often this node has ejected the task",
        |stats| stats.ejections,
    ),
    (
        "swarm_service_packets_total",
        "Packets of clients that this node has balanced",
        |stats| stats.packets,
    ),
    (
        "swarm_service_bytes_total",
        "Bytes of these packets",
        |stats| stats.bytes,
    ),
    (
        "swarm_service_connections_total",
        "New connections, and first datagrams, that this node has balanced",
        |stats| stats.new_flows,
    ),
    (
        "swarm_service_requests_total",
        "Datagrams, and writes of clients to their connections",
        |stats| stats.requests,
    ),
    (
        "swarm_service_refused_total",
        "Packets to the service while no task could take them",
        |stats| stats.no_backend,
    ),
    (
        "swarm_service_handshakes_total",
        "Connections whose handshake was timed",
        |stats| stats.handshakes,
    ),
];

/// Adds all of it. A host that is in no swarm has neither.
pub(super) async fn add(member: &Member, metrics: &mut Metrics) -> Result<(), HostError> {
    let membership = member.membership();
    if membership.node_id.is_empty() {
        return Ok(());
    }
    let parts = member.parts();
    let assigned = parts.state.assignments().ok().flatten().unwrap_or_default();
    let (bpffs, directory) = (parts.options.bpffs.clone(), Names::of(&assigned));
    let read = tokio::task::spawn_blocking(move || read(&bpffs, &directory)).await;
    let read = read.map_err(|error| failed("reading the data path's metrics", &error))?;
    let (counters, fills, backends, verdicts) =
        read.map_err(|error| failed("reading the data path's metrics", &error))?;
    add_packets(&counters, metrics);
    add_services(&backends, metrics);
    add_map_usage(&fills, metrics);
    add_policies(verdicts, metrics);
    traffic::add(&parts.network.plane().traffic_totals().await, metrics);
    if membership.manager {
        add_raft(member, metrics).await?;
    }
    Ok(())
}

fn read(
    bpffs: &Path,
    directory: &Names,
) -> Result<(Counters, UsageTable, Backends, Vec<PolicyTraffic>), DataPathError> {
    let observer = DataPath::attach_existing(bpffs)?;
    let counted = directory.counted(&observer)?.into_iter();
    let ejected = directory.ejected(&observer)?;
    let backends = counted.map(|(key, stats)| {
        let (is_ejected, (on, backend_be)) = (ejected.contains(&key), key);
        let [task, address] = directory.backend(&on, backend_be);
        let labels = [
            ("service", on.service),
            ("network", on.network),
            ("task", task),
            ("address", address),
        ];
        (labels, stats, is_ejected)
    });
    Ok((
        observer.counters()?,
        observer.map_usage()?,
        backends.collect(),
        directory.policy_traffic(&observer, &swarm_agent_core::datapath::Answers::default())?,
    ))
}

fn add_packets(counters: &Counters, metrics: &mut Metrics) {
    let verdicts = counters
        .verdicts
        .iter()
        .map(|((program, verdict), counter)| {
            let labels = [
                ("program", program.text().to_owned()),
                ("verdict", format!("{verdict:?}")),
            ];
            (labels, counter)
        });
    metrics.add(
        Kind::Counter,
        "swarm_datapath_packets_total",
        "Packets by program, and what it did with them",
        verdicts
            .clone()
            .map(|(labels, counter)| (labels, counter.packets)),
    );
    metrics.add(
        Kind::Counter,
        "swarm_datapath_bytes_total",
        "Bytes of these packets",
        verdicts.map(|(labels, counter)| (labels, counter.bytes)),
    );
    metrics.add(
        Kind::Counter,
        "swarm_datapath_dropped_packets_total",
        "Dropped packets by reason; swarm-agent datapath watch shows them",
        // Also those that never happened: a rate needs a value before the first one.
        DropReason::ALL.iter().map(|reason| {
            (
                [("reason", format!("{reason:?}"))],
                counters.dropped(*reason),
            )
        }),
    );
}

fn add_services(backends: &Backends, metrics: &mut Metrics) {
    let all = || backends.iter().cloned();
    for (name, help, value) in BACKEND_COUNTERS {
        metrics.add(
            Kind::Counter,
            name,
            help,
            all().map(|(labels, stats, _)| (labels, value(&stats))),
        );
    }
    let seconds = |stats: ServiceStats| Duration::from_nanos(stats.handshake_ns).as_secs_f64();
    metrics.add(
        Kind::Counter,
        "swarm_service_handshake_seconds_total",
        "Sum of the times from SYN to SYN+ACK of those connections",
        all().map(|(labels, stats, _)| (labels, seconds(stats))),
    );
    metrics.add(
        Kind::Gauge,
        "swarm_service_ejected",
        "1 while this node sends the task no new connections, because it refuses them or is silent",
        all().map(|(labels, _, is_ejected)| (labels, u64::from(is_ejected))),
    );
}

/// Without ports and addresses, of which a scan would make thousands.
fn add_policies(verdicts: Vec<PolicyTraffic>, metrics: &mut Metrics) {
    let coarse = verdicts.into_iter().map(|row| PolicyTraffic {
        destination: if row.is_egress {
            String::new()
        } else {
            row.destination
        },
        protocol: String::new(),
        port: 0,
        ..row
    });
    let rows = PolicyTraffic::sum(coarse).into_iter().map(|row| {
        let direction = if row.is_egress { "egress" } else { "ingress" };
        let labels = [
            ("direction", direction.to_owned()),
            ("source", row.source),
            ("destination", row.destination),
            ("verdict", row.verdict),
            ("rule", row.rule),
        ];
        (labels, row.packets)
    });
    let help = "Packets that policies have judged; of allowed TCP connections only the SYN";
    metrics.add(Kind::Counter, "swarm_policy_packets_total", help, rows);
}

fn add_map_usage(fills: &UsageTable, metrics: &mut Metrics) {
    let label = |map: &str| [("map", map.to_owned())];
    metrics.add(
        Kind::Gauge,
        "swarm_datapath_map_entries",
        "Entries of the eBPF maps",
        fills.0.iter().map(|fill| (label(fill.map), fill.entries)),
    );
    metrics.add(
        Kind::Gauge,
        "swarm_datapath_map_capacity",
        "Maximum number of entries of the eBPF maps",
        fills.0.iter().map(|fill| (label(fill.map), fill.capacity)),
    );
    // A gauge, because the number is measured while flows come and go, and a counter must never
    // decrease.
    metrics.add(
        Kind::Gauge,
        "swarm_datapath_map_evicted",
        "Conntrack entries evicted while they waited for a packet; established connections are never evicted",
        fills
            .0
            .iter()
            .filter_map(|fill| Some((label(fill.map), fill.evicted?))),
    );
}

async fn add_raft(member: &Member, metrics: &mut Metrics) -> Result<(), HostError> {
    let state = member.local().status().await?;
    for (name, help, value) in [
        ("swarm_raft_term", "The current Raft term", state.raft_term),
        (
            "swarm_raft_last_index",
            "The last entry of this manager's log",
            state.last_index,
        ),
        (
            "swarm_raft_applied_index",
            "The last entry that this manager has applied",
            state.applied_index,
        ),
        (
            "swarm_raft_snapshot_index",
            "The last entry in this manager's snapshot",
            state.snapshot_index,
        ),
    ] {
        metrics.one(Kind::Gauge, name, help, value);
    }
    metrics.one(
        Kind::Counter,
        "swarm_raft_syncs_total",
        "Synced writes of this manager's log",
        state.syncs,
    );
    metrics.one(
        Kind::Counter,
        "swarm_raft_sync_seconds_total",
        "Time spent in synced writes of this manager's log",
        state.sync_time.as_secs_f64(),
    );
    Ok(())
}
