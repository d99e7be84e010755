//! The end of a replication, as the leader or the backup's job learns it.

use alloc::{
    format,
    string::{String, ToString as _},
    vec::Vec,
};

use swarm_model::{
    types::{CycleFault, Snapshot},
    volumes::VolumeFact,
};

use super::{Purpose, Replication, member::Baseline};
use crate::volumes::keeper::job::{CopyError, RequestId};

/// The result of a replication.
#[derive(Debug)]
pub(in crate::volumes::keeper) enum Conclusion {
    /// The staging directory is complete or the move is cancelled, unless there is a failure.
    Move {
        failure: Option<CopyError>,
    },
    Cycle(EndedCycle),
    Backup {
        request: RequestId,
        snapshots: Result<Vec<Snapshot>, CopyError>,
        /// By volume, for the next backup.
        baselines: Vec<(String, Baseline)>,
    },
}

/// A cycle that this agent has run. It runs each once, and repeats the reports until the leader
/// has ended it.
#[derive(Debug)]
pub(in crate::volumes::keeper) struct EndedCycle {
    pub(in crate::volumes::keeper) cycle: u64,
    /// The facts for the leader, with the names of their volumes.
    pub(in crate::volumes::keeper) facts: Vec<(String, VolumeFact)>,
}

impl Replication {
    pub(in crate::volumes::keeper) fn conclude(self, hostname: &str) -> Conclusion {
        match self.purpose {
            Purpose::Move(_) => {
                let failure = self.failure.filter(|_| !self.is_cancelled);
                Conclusion::Move {
                    failure: failure.map(error_of_move),
                }
            }
            Purpose::Cycle { is_disk_full } => {
                Conclusion::Cycle(self.ended_cycle(is_disk_full, hostname))
            }
            Purpose::Backup { request, .. } => {
                let members = self.members.iter();
                let baselines = members.map(|member| (member.name().into(), member.baseline));
                Conclusion::Backup {
                    request,
                    snapshots: self.snapshots(),
                    baselines: baselines.collect(),
                }
            }
        }
    }

    fn ended_cycle(&self, is_disk_full: bool, hostname: &str) -> EndedCycle {
        let mut facts = Vec::new();
        for member in &self.members {
            let good = member.good.clone();
            if let Some(good) = good.filter(|good| good.id == member.volume().id) {
                facts.push((member.name().into(), VolumeFact::Standby(good)));
            }
        }

        let first = self.first();
        let failure = self.failure.as_ref();
        let error = failure.map(|error| error_of_cycle(error, &first.volume().hostname, hostname));
        let fault = match failure {
            Some(CopyError::SourceWiped(_)) => CycleFault::SourceWiped,
            Some(CopyError::DiskFull(_) | CopyError::NoRoom(_)) => CycleFault::TargetFull,
            Some(_) if is_disk_full => CycleFault::TargetFull,
            Some(_) | None => CycleFault::Other,
        };
        let cycle = first.cycle();
        let ended = VolumeFact::CycleEnded {
            cycle,
            error: error.unwrap_or_default(),
            fault,
        };
        facts.push((first.name().into(), ended));

        EndedCycle { cycle, facts }
    }

    fn snapshots(&self) -> Result<Vec<Snapshot>, CopyError> {
        if let Some(error) = &self.failure {
            return Err(error.clone());
        }

        let snapshots = self.members.iter().map(|member| {
            let frozen = member.passed.frozen.as_ref();
            Snapshot {
                volume: member.name().into(),
                time: frozen.map_or_default(|frozen| frozen.at),
                group: self.names().map(Into::into).collect(),
                space: member.copy_bytes,
                bytes: member.data_bytes,
                files: member.passed.files,
                ..Snapshot::default()
            }
        });
        Ok(snapshots.collect())
    }
}

fn error_of_move(error: CopyError) -> CopyError {
    if let CopyError::Source { reason, .. } = error {
        return CopyError::Node(format!("cannot read from the source: {reason}"));
    }
    error
}

/// The text of an error, with the host on which it has happened.
fn error_of_cycle(error: &CopyError, home: &str, target: &str) -> String {
    match error {
        CopyError::Source { .. } => format!("{home}: {error}"),
        CopyError::SourceWiped(_) => error.to_string(),
        CopyError::Image { .. } => format!("{target} {error}"),
        CopyError::Cancelled
        | CopyError::NoRoom(_)
        | CopyError::DiskFull(_)
        | CopyError::FreezeTooLong(_)
        | CopyError::Node(_) => format!("{target}: {error}"),
    }
}
