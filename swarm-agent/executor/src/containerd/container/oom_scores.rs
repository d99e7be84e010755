//! Protects memory reservations on a host that refuses negative OOM scores, such as an LXC container.
//!
//! All scores are raised by the largest protection, which keeps their order. That also moves them
//! ahead of the host's own processes, so it lasts only while a task with a reservation runs.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::record::Record;
use crate::containerd::{Engine, cgroup};
use crate::oci::oom_score;
use crate::spec::ContainerId;

/// The running containers whose score the user has not set.
pub(crate) type OomScores = Mutex<BTreeMap<ContainerId, Scored>>;

#[derive(Debug)]
pub(crate) struct Scored {
    cgroups_path: String,
    protection: i64,
    /// The score that its processes were last given.
    score: Option<i64>,
}

impl Engine {
    /// Adds a container whose first process exists.
    pub(crate) fn add_oom_score(&self, id: &ContainerId, record: &Record) {
        let protection = oom_score::protection(&record.setup, &self.host);
        if let Some(protection) = protection.filter(|_| self.host.refuses_negative_oom_scores) {
            let scored = Scored {
                cgroups_path: record.cgroups_path.clone(),
                protection,
                score: None,
            };
            let mut all = self.oom_scores.lock();
            all.insert(id.clone(), scored);
            apply(&mut all);
        }
    }

    pub(super) fn remove_oom_score(&self, id: &ContainerId) {
        let mut all = self.oom_scores.lock();
        all.remove(id);
        apply(&mut all);
    }
}

fn apply(all: &mut BTreeMap<ContainerId, Scored>) {
    let offset = all.values().map(|it| it.protection).max().unwrap_or(0);
    for one in all.values_mut() {
        let score = offset - one.protection;
        if one.score.replace(score) != Some(score) {
            cgroup::set_oom_score(&one.cgroups_path, score);
        }
    }
}
