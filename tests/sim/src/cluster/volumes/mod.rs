//! A host's part in the homes and moves of volumes, as in the agent's `worker/volumes/`. `keeper`
//! makes the disk follow the records, `containers` admits tasks and lets them write, `transfer` is
//! the target of a move, and `source` what it reads from. `standby` has the cycles of standby copies,
//! and `backups` the jobs of off-site backups.

pub(crate) mod backups;
mod containers;
mod keeper;
mod source;
pub(crate) mod standby;
mod transfer;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use swarm_model::{
    id::{NodeId, TaskId},
    types::Volume,
    volumes::{VolumeFact, VolumeReport},
};

use self::{keeper::Keeper, source::Fetch};
use crate::{
    cluster::Cluster,
    env::{Env, lock, sleep, spawn},
    invariants::history::History,
    network::HostId,
    storage::volumes::VolumeDisk,
};

const TICK: Duration = Duration::from_millis(100);
/// Chance per tick, in thousandths, that the kernel syncs the disk: about every 30 seconds.
const WRITE_BACK: u64 = 3;
/// Chance per tick, in thousandths, that an earlier message arrives again while faults happen.
const LATE: u64 = 250;

/// The invariants of a scenario about the disks of all hosts.
pub(crate) type Check = fn(&mut History, &BTreeMap<&NodeId, &VolumeDisk>) -> Result<(), String>;

/// The volumes of a host.
#[derive(Debug)]
pub(crate) struct Volumes {
    env: Arc<Env>,
    host: HostId,
    node: NodeId,
    pub(crate) disk: VolumeDisk,
    keepers: BTreeMap<String, Keeper>,
    /// The tasks that the managers want to run here.
    wanted: BTreeSet<TaskId>,
    /// Not reported to a manager yet.
    outbox: Vec<VolumeReport>,
    /// The last report by which this host has ended a phase of each volume's move.
    late_reports: BTreeMap<(String, bool), VolumeReport>,
    /// The passes that are to begin.
    fetches: Vec<Fetch>,
}

impl Volumes {
    pub(crate) fn new(env: Arc<Env>, host: HostId, node: NodeId) -> Self {
        Self {
            env,
            host,
            node,
            disk: VolumeDisk::default(),
            keepers: BTreeMap::new(),
            wanted: BTreeSet::new(),
            outbox: Vec::new(),
            late_reports: BTreeMap::new(),
            fetches: Vec::new(),
        }
    }

    /// Begins a session, in which every fact is reported again.
    pub(crate) fn connected(&mut self) {
        self.outbox.clear();
        self.keepers.values_mut().for_each(Keeper::wake);
    }

    /// The reports for the managers.
    pub(crate) fn take_reports(&mut self) -> Vec<VolumeReport> {
        std::mem::take(&mut self.outbox)
    }

    pub(crate) fn power_loss(&mut self) {
        self.disk.power_loss();
        self.forget();
    }

    /// Loses what the agent has only in memory.
    fn forget(&mut self) {
        self.outbox.clear();
        self.keepers.values_mut().for_each(Keeper::restart);
    }

    fn report(&mut self, volume: &Volume, fact: VolumeFact) {
        self.trace(&volume.name, format_args!("reports {fact:?}"));
        let (is_sealed, is_synced) = (fact == VolumeFact::Sealed, fact == VolumeFact::Synced);
        let report = VolumeReport::of(volume, fact);
        if is_sealed || is_synced {
            (self.late_reports).insert((volume.name.clone(), is_synced), report.clone());
        }
        self.outbox.push(report);
    }

    /// Lets reports and streams arrive again, long after their move may have ended.
    fn repeat_messages(&mut self) {
        let late = self.late_reports.values().filter(|_| self.env.chance(LATE));
        self.outbox.extend(late.cloned());
        let streams = self.keepers.values().filter_map(|it| it.late.as_ref());
        let streams: Vec<_> = streams.filter(|_| self.env.chance(LATE)).cloned().collect();
        for stream in streams {
            self.receive(stream);
        }
    }

    fn trace(&self, name: &str, what: std::fmt::Arguments<'_>) {
        let host = self.host;
        (self.env).trace(format_args!("host {host} volume {name} {what}"));
    }
}

/// Runs the keepers and the containers of all hosts, and checks the disks after each round.
pub(crate) async fn run(cluster: Arc<Cluster>, check: Check) {
    loop {
        sleep(TICK).await;
        for host in cluster.hosts.iter().filter(|host| host.is_powered()) {
            let volumes = &mut lock(&host.worker).volumes;
            volumes.write(|mount, write| {
                let history = &mut *lock(&cluster.history.inner);
                let writes = history.volume_writes.entry(mount.volume.clone());
                writes.or_default().insert(write);
                history.scheduling.promises.data.acknowledge(mount, write);
            });
            if cluster.env.chance(WRITE_BACK) {
                volumes.disk.write_back();
            }
            if !host.has_agent() {
                volumes.forget();
                continue;
            }
            if cluster.is_chaos() {
                volumes.repeat_messages();
            }
            volumes.keep();
            for fetch in volumes.fetches.drain(..) {
                spawn(source::fetch(Arc::clone(&cluster), host.id, fetch));
            }
        }
        with_disks(&cluster, |disks| {
            let history = &mut *lock(&cluster.history.inner);
            let verdict = check(history, disks);
            history.record_verdict(verdict);
        });
    }
}

/// Reads the disks of all hosts at one moment.
pub(crate) fn with_disks<T>(
    cluster: &Cluster,
    read: impl FnOnce(&BTreeMap<&NodeId, &VolumeDisk>) -> T,
) -> T {
    let workers: Vec<_> = cluster.hosts.iter().map(|it| lock(&it.worker)).collect();
    let disks = workers
        .iter()
        .map(|it| (&it.volumes.node, &it.volumes.disk));
    read(&disks.collect())
}
