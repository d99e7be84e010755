//! The filter of a capture. Its names are resolved again whenever the agent's files change, so it
//! follows tasks and containers as they start and end.

use std::{
    collections::BTreeSet, convert::Infallible, fs, os::unix::fs::MetadataExt as _, sync::Arc,
    time::Duration,
};

use swarm_abi::{
    Addr,
    maps::{CaptureKey, CaptureValue, Traced, capacity},
};
use swarm_agent_datapath::inspect::capture::{Entries, Filter};
use swarm_api::traffic::capture::snap_len;
use swarm_model::agent_call::CaptureRequest;
use tokio::time::{Instant, sleep};

use crate::{
    config::Options,
    inspect::{Inspector, containers, names::Names, sides::Side},
    state::StateDir,
};

/// How often the files are checked. A container needs longer from its address to its first packet.
const CHECK_PERIOD: Duration = Duration::from_millis(25);
/// How often the filter is renewed anyway, because no file has the host's addresses.
const RENEWAL_PERIOD: Duration = Duration::from_secs(5);

/// One side of the captured packets.
#[derive(Clone, Debug)]
pub(crate) enum Target {
    /// See [`Names::side`].
    Name(String),
    Service(String),
}

/// The packets of a capture.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    /// At most two.
    pub(crate) targets: Vec<Target>,
    /// The other conditions.
    pub(crate) traced: Traced,
}

impl From<CaptureRequest> for Selection {
    fn from(request: CaptureRequest) -> Self {
        Self {
            targets: vec![Target::Service(request.service)],
            traced: Traced {
                wanted: Traced::COPIED,
                snap_len: snap_len(request.snap_len),
                port_be: request.port.to_be(),
                // The node is one interface, on which a second copy looks like a retransmission.
                is_distinct: 1,
                ..Traced::default()
            },
        }
    }
}

impl Selection {
    pub(super) fn settings(&self) -> Traced {
        Traced {
            sides: CaptureValue::SIDES.iter().take(self.targets.len()).sum(),
            ..self.traced
        }
    }

    fn entries(&self, names: &Names, nodes: &BTreeSet<Addr>) -> Entries {
        let mut entries = Entries::new();
        let mut mark = |addr, (proto, port): (u8, u16), flag: u8| {
            let key = CaptureKey {
                addr,
                port_be: port.to_be(),
                proto,
                pad: 0,
            };
            entries.entry(key).or_default().flags |= flag;
        };
        for (target, flag) in self.targets.iter().zip(CaptureValue::SIDES) {
            let Side { addresses, ports } = match target {
                Target::Name(name) => names.side(name),
                Target::Service(name) => names.service_side(name),
            };
            for address in addresses {
                mark(address, (0, 0), flag);
            }
            for port in ports {
                mark(Addr::NONE, port, flag);
            }
        }
        for node in nodes {
            mark(*node, (0, 0), CaptureValue::NODE);
        }
        entries
    }
}

/// The inode, size and change time (nanoseconds) of each file with names.
type FileVersions = [Option<(u64, u64, i64)>; 3];

/// Keeps the programs' filter up to date.
pub(super) struct Updater {
    options: Arc<Options>,
    selection: Selection,
    filter: Filter,
    versions: FileVersions,
}

impl Updater {
    pub(super) async fn start(
        options: Arc<Options>,
        selection: Selection,
        filter: Filter,
    ) -> anyhow::Result<Self> {
        let mut updater = Self {
            options,
            selection,
            filter,
            versions: FileVersions::default(),
        };
        updater.update().await?;
        Ok(updater)
    }

    pub(super) async fn follow(&mut self) -> anyhow::Result<Infallible> {
        let mut updated = Instant::now();
        loop {
            sleep(CHECK_PERIOD).await;
            if self.file_versions() != self.versions || updated.elapsed() >= RENEWAL_PERIOD {
                updated = Instant::now();
                self.update().await?;
                // The assignments of a large swarm change all the time, and take long to read.
                sleep(updated.elapsed()).await;
            }
        }
    }

    /// Returns the arguments for another start.
    pub(super) fn end(self) -> (Arc<Options>, Selection) {
        (self.options, self.selection)
    }

    fn file_versions(&self) -> FileVersions {
        let [assignments, tasks] = StateDir::at(&self.options.state_dir).task_files();
        [assignments, tasks, containers::file(&self.options)].map(|path| {
            let file = fs::metadata(path).ok()?;
            Some((file.ino(), file.size(), file.ctime_nsec()))
        })
    }

    async fn update(&mut self) -> anyhow::Result<()> {
        self.versions = self.file_versions();
        let (options, selection) = (Arc::clone(&self.options), self.selection.clone());
        // The thread outlives a cancelled capture, so it must not write to the maps.
        let entries = tokio::task::spawn_blocking(move || {
            let inspector = Inspector::open(&options)?;
            anyhow::Ok(selection.entries(&inspector.names, &inspector.node_addresses()?))
        });
        let entries = entries.await??;
        anyhow::ensure!(
            entries.len() <= capacity::CAPTURED,
            "cannot capture more than {} addresses and ports: name a task on its node",
            capacity::CAPTURED
        );
        Ok(self.filter.set(entries)?)
    }
}
