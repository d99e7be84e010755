//! `volume.json`: the labels and options of a volume. The directory is the volume; without this
//! file it still exists and keeps its data.
//!
//! A volume with options has a second copy, `options.json`. If both are damaged, the name of the
//! copy still shows that `_data` is only a mount point, into which no task may write.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use swarm_disk::Survives;
use swarm_executor_base::sys::mount_table::is_mount_point;
use swarm_executor_base::sys::time;
use swarm_executor_base::{Error, Timestamp};

const FILE: &str = "volume.json";
const COPY: &str = "options.json";

#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) labels: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) options: BTreeMap<String, String>,
    pub(super) created_at: Timestamp,
}

impl Record {
    /// The record in a volume's directory. `None` if it is lost.
    pub(super) fn read(directory: &Path) -> Option<Self> {
        let read = |name| parse(&directory.join(name)).ok();
        read(FILE).or_else(|| read(COPY))
    }

    /// What is shown of a volume whose record is lost.
    pub(super) fn placeholder(directory: &Path) -> Self {
        Self {
            labels: BTreeMap::new(),
            options: BTreeMap::new(),
            created_at: time::modified(directory),
        }
    }

    pub(super) fn write(&self, directory: &Path) -> Result<(), Error> {
        let copy = (!self.options.is_empty()).then_some(COPY);
        for name in copy.into_iter().chain([FILE]) {
            let file = directory.join(name);
            let json = serde_json::to_vec(self).map_err(io::Error::from);
            json.and_then(|json| swarm_disk::replace(&file, &json, 0o644, Survives::PowerCut))
                .map_err(Error::file("write", file))?;
        }
        Ok(())
    }

    /// Replaces a lost record by what a task or the operator now says about the volume.
    pub(super) fn restore(mut self, name: &str, directory: &Path) -> Result<Self, Error> {
        let data = directory.join("_data");
        let needed_mount = directory.join(COPY).exists() || is_mount_point(&data).unwrap_or(false);
        if needed_mount && self.options.is_empty() {
            return Err(Error::VolumeOptionsLost {
                name: name.to_owned(),
                path: directory.join(FILE),
            });
        }
        if !needed_mount && fs::read_dir(&data).is_ok_and(|mut content| content.next().is_some()) {
            // A mount would hide the data.
            self.options.clear();
        }
        self.write(directory)?;
        Ok(self)
    }
}

/// At the agent's start: sets a damaged record aside, and rebuilds each copy from the other.
pub(super) fn repair(directory: &Path) -> Result<(), Error> {
    let (file, copy) = (directory.join(FILE), directory.join(COPY));
    let (problem, copied) = match (parse(&file), parse(&copy)) {
        (Ok(record), Err(problem)) if !record.options.is_empty() => {
            // Release 0.2.0 wrote no copy.
            if problem.kind() != io::ErrorKind::NotFound {
                swarm_disk::set_aside(&copy, &problem, "it is rebuilt from volume.json");
            }
            return record.write(directory);
        }
        (Ok(_), _) => return Ok(()),
        (Err(problem), copied) => (problem, copied.ok()),
    };
    let consequence = match copied {
        Some(_) => "it is rebuilt from options.json",
        None => "the volume keeps its data, but has lost its labels and options",
    };
    swarm_executor_base::sys::damaged_file::report_damage(&file, &problem, consequence);
    copied.map_or(Ok(()), |record| record.write(directory))
}

fn parse(path: &Path) -> io::Result<Record> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

#[cfg(test)]
mod tests {
    use swarm_samples::{distinct_samples, lost_from, releases};

    use super::*;

    #[test]
    fn the_volume_of_every_release_keeps_its_labels_and_options() {
        let write = |directory: &Path| {
            let samples: Vec<Record> = distinct_samples().unwrap();
            samples[0].write(directory).map_err(io::Error::other)
        };
        for release in releases("volume", write).unwrap() {
            let read = Record::read(&release);
            assert_eq!(
                lost_from(&release.join("volume.json"), &read).unwrap(),
                None
            );
        }
    }
}
