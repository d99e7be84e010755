//! restic's commands for one repository. Our snapshots have one host name, so that they do not depend
//! on a node, and tags with the fields of a [`Snapshot`]. Those without the tag `run` are not ours.

use std::{collections::BTreeSet, ffi::OsStr, path::Path, time::Duration};

use anyhow::Context as _;
use serde::Deserialize;
use swarm_agent_core::volumes::backups::{Origin, origin};
use swarm_agent_executor::VolumeDisk;
use swarm_api::json::rfc3339;
use swarm_model::{
    agent_call::CHECK_PARTS,
    time::Timestamp,
    types::{Repository, Snapshot},
};
use tracing::warn;

use super::{
    Restic, ResticError,
    process::{Invocation, Output},
};

/// The time without any work that ends a short command.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The same for a transfer, which may have run for hours and should survive a short outage.
const TRANSFER_TIMEOUT: Duration = Duration::from_mins(5);

/// The tag of a snapshot whose upload could not read every file.
const PARTIAL: &str = "partial";
/// The tag with the incarnation of the swarm that has made a snapshot.
const INCARNATION: &str = "incarnation";

/// A repository with a password.
#[derive(Debug)]
pub(crate) struct Opened<'r> {
    restic: &'r Restic,
    repository: Repository,
    password: &'r str,
    disk: Option<&'r VolumeDisk>,
}

/// The snapshots in a repository.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// The snapshots of this incarnation and those that it has inherited, the oldest first.
    pub(crate) snapshots: Vec<Snapshot>,
    /// The swarm that has made the latest snapshot, in any incarnation.
    pub(crate) owner: Option<String>,
    /// The time of the latest snapshot of an [`Origin::Rival`].
    pub(crate) rival: Option<Timestamp>,
    /// The time of the latest snapshot of an [`Origin::Successor`].
    pub(crate) successor: Option<Timestamp>,
    /// The snapshot files that are damaged or could not be fetched, as paths below the store.
    pub(crate) unreadable: Vec<String>,
}

#[derive(Deserialize)]
struct Listed {
    id: String,
    #[serde(default)]
    tags: Vec<String>,
}

impl Listed {
    fn tags<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s str> {
        (self.tags.iter()).filter_map(move |it| it.strip_prefix(name)?.strip_prefix('='))
    }

    fn is_partial(&self) -> bool {
        self.tags.iter().any(|tag| tag == PARTIAL)
    }

    /// The run and the time, which no two uploads to one repository share.
    fn upload(&self) -> [Option<u64>; 2] {
        [self.number("run"), self.number("time")]
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.tags(name).next()?.parse().ok()
    }

    /// `None` for a snapshot that is not ours.
    fn to_snapshot(&self, volume: &str, is_partial: bool) -> Option<Snapshot> {
        let mut group: Vec<String> = self.tags("group").map(str::to_owned).collect();
        group.sort();

        Some(Snapshot {
            id: self.id.clone(),
            volume: volume.to_owned(),
            run: self.number("run")?,
            time: Timestamp(self.number("time")?),
            group,
            space: self.number("space").unwrap_or_default(),
            bytes: self.number("bytes").unwrap_or_default(),
            files: self.number("files").unwrap_or_default(),
            is_partial,
        })
    }
}

impl Restic {
    /// A repository with the operator's password.
    pub(crate) fn open(&self, repository: Repository) -> Opened<'_> {
        self.open_with(repository, &self.store.password)
    }

    pub(crate) fn open_with<'r>(&'r self, repository: Repository, password: &'r str) -> Opened<'r> {
        Opened {
            restic: self,
            repository,
            password,
            disk: None,
        }
    }
}

impl<'r> Opened<'r> {
    /// Has each command fail before it fills this disk.
    pub(crate) fn sparing(self, disk: &'r VolumeDisk) -> Self {
        Self {
            disk: Some(disk),
            ..self
        }
    }

    /// Runs a command. After a stale lock it runs once more.
    fn run_in(
        &self,
        directory: &Path,
        arguments: &[&str],
        (input, timeout): (&str, Duration),
    ) -> Result<Output, ResticError> {
        let arguments: Vec<&OsStr> = arguments.iter().map(OsStr::new).collect();
        let invocation = Invocation {
            repository: &self.repository,
            password: self.password,
            arguments: &arguments,
            directory,
            input,
            timeout,
            disk: self.disk,
        };
        match self.restic.run(invocation) {
            Err(ResticError::Locked(..)) => {
                let arguments = &[OsStr::new("unlock")];
                self.restic.run(Invocation {
                    arguments,
                    ..invocation
                })?;
                self.restic.run(invocation)
            }
            result => result,
        }
    }

    fn run(&self, arguments: &[&str], timeout: Duration) -> Result<Output, ResticError> {
        self.run_in(Path::new("/"), arguments, ("", timeout))
    }

    /// Runs `command`, after creating the repository if that is missing. The creation comes first,
    /// because it also makes the bucket, whose lack restic takes for a passing fault.
    pub(crate) fn creating<T>(
        &self,
        command: impl FnOnce() -> Result<T, ResticError>,
    ) -> Result<T, ResticError> {
        let refusal = match self.run(&["init"], TIMEOUT) {
            Err(refusal @ ResticError::Failed(..)) => Some(refusal),
            created => created.map(|_| None)?,
        };
        match (command(), refusal) {
            (Err(ResticError::NoRepository(_)), Some(refusal))
                if self.restic.store.is_too_deep_for_rest_server() =>
            {
                Err(ResticError::TooDeep(Box::new(refusal)))
            }
            (Err(ResticError::NoRepository(_)), Some(refusal)) => Err(refusal),
            (result, _) => result,
        }
    }

    /// Makes the repository take another password too.
    pub(crate) fn add_key(&self, key: &str) -> Result<(), ResticError> {
        let with_key = self.restic.open_with(self.repository.clone(), key);
        match with_key.run(&["cat", "config", "--no-lock"], TIMEOUT) {
            // restic 0.17.0 has no exit code for a wrong password.
            Err(ResticError::WrongPassword(_) | ResticError::Failed(..)) => {}
            opened => return opened.map(drop),
        }
        let add = ["key", "add", "--host", "swarm", "--user", "home"];
        self.run_in(Path::new("/"), &add, (key, TIMEOUT)).map(drop)
    }

    pub(crate) fn list(&self) -> Result<Listing, ResticError> {
        let (mut listed, has_errors) = self.snapshots()?;

        // restic skips a snapshot that it cannot load, and exits with 0. The files are listed before
        // the snapshots are read again, so that one which is added meanwhile counts as readable.
        let mut unreadable = Vec::new();
        if has_errors {
            let mut ids = self.snapshot_files()?;
            listed = self.snapshots()?.0;
            ids.retain(|id| listed.iter().all(|entry| entry.id != *id));

            let path = |id: &String| format!("{}/snapshots/{id}", self.repository);
            unreadable.extend(ids.iter().map(path));
        }

        Ok(Listing {
            unreadable,
            ..self.sort_by_origin(listed)
        })
    }

    fn sort_by_origin(&self, mut listed: Vec<Listed>) -> Listing {
        // Tagging replaces a snapshot. An append-only store keeps the untagged one as well.
        let tagged = listed.iter().filter(|entry| entry.is_partial());
        let partial_uploads: BTreeSet<_> = tagged.map(Listed::upload).collect();

        let volume = match &self.repository {
            Repository::Volume(name) => name.as_str(),
            Repository::State | Repository::Images => "",
        };
        listed.sort_by_key(|entry| entry.number("run"));
        let mut listing = Listing::default();
        for entry in &listed {
            let is_partial = partial_uploads.contains(&entry.upload());
            let Some(snapshot) = entry.to_snapshot(volume, is_partial) else {
                continue;
            };
            listing.owner = Some(entry.tags("swarm").next().unwrap_or_default().to_owned());

            let tagged = entry.number(INCARNATION);
            let judge = |own| origin(own, &self.repository, tagged, snapshot.run);
            match self.restic.incarnation.map_or(Origin::Own, judge) {
                Origin::Own => listing.snapshots.push(snapshot),
                Origin::Rival => listing.rival = Some(snapshot.time),
                Origin::Successor => listing.successor = Some(snapshot.time),
            }
        }
        listing
    }

    /// The snapshots that restic can load, and whether it has printed an error.
    fn snapshots(&self) -> Result<(Vec<Listed>, bool), ResticError> {
        let output = self.run(&["snapshots", "--json", "--no-lock"], TIMEOUT)?;
        let listed = serde_json::from_slice(output.result()).map_err(std::io::Error::from)?;
        Ok((listed, output.has_errors()))
    }

    /// The identifiers of all snapshots, also of those that cannot be loaded.
    fn snapshot_files(&self) -> Result<Vec<String>, ResticError> {
        let output = self.run(&["list", "snapshots", "--no-lock"], TIMEOUT)?;
        let text = |line: &Vec<u8>| String::from_utf8_lossy(line).into_owned();
        Ok(output.lines.iter().map(text).collect())
    }

    /// Uploads some entries of a directory, and returns `snapshot` with its identifier.
    pub(crate) fn upload(
        &self,
        (directory, entries): (&Path, &[&str]),
        snapshot: Snapshot,
        further_tags: &[String],
    ) -> anyhow::Result<Snapshot> {
        #[derive(Deserialize)]
        struct Summary {
            snapshot_id: String,
        }
        let numbers = [
            ("run", snapshot.run),
            ("time", snapshot.time.0),
            ("space", snapshot.space),
            ("bytes", snapshot.bytes),
            ("files", snapshot.files),
            (INCARNATION, self.restic.incarnation.unwrap_or_default()),
        ];
        let mut tags = Vec::from(numbers.map(|(name, number)| format!("{name}={number}")));
        tags.extend(snapshot.group.iter().map(|it| format!("group={it}")));
        tags.extend_from_slice(further_tags);
        let time = rfc3339(snapshot.time).replace('T', " ");
        let mut arguments = vec!["backup", "--json", "--cleanup-cache", "--no-scan"];
        arguments.extend(["--host", "swarm", "--group-by", "host"]);
        arguments.extend(["--time", time.get(..19).unwrap_or(&time)]);
        arguments.extend(tags.iter().flat_map(|it| ["--tag", it]));
        arguments.extend(entries);

        let uploaded = self.run_in(directory, &arguments, ("", TRANSFER_TIMEOUT));
        if let Err(ResticError::Partial(..)) = &uploaded
            && let Err(error) = self.mark_partial(&snapshot)
        {
            warn!(%error, "cannot tag an incomplete snapshot; its restore will fail");
        }

        let summary: Summary =
            serde_json::from_slice(uploaded?.result()).context("restic has named no snapshot")?;
        let id = summary.snapshot_id;
        Ok(Snapshot { id, ..snapshot })
    }

    /// Tags a snapshot that restic has stored although it lacks files, or has them from two instants.
    pub(crate) fn mark_partial(&self, snapshot: &Snapshot) -> Result<(), ResticError> {
        let upload = format!("run={},time={}", snapshot.run, snapshot.time.0);
        let arguments = ["tag", "--add", PARTIAL, "--tag", &upload];
        self.run(&arguments, TIMEOUT).map(drop)
    }

    /// Writes a snapshot into an empty directory. It takes no lock, and so needs no right to write.
    pub(crate) fn download(&self, id: &str, directory: &Path) -> Result<(), ResticError> {
        let arguments = [
            "restore",
            "--json",
            "--no-lock",
            "--sparse",
            "--target",
            ".",
            "--",
            id,
        ];
        self.run_in(directory, &arguments, ("", TRANSFER_TIMEOUT))
            .map(drop)
    }

    /// Checks the repository's structure, and reads one of its parts.
    pub(crate) fn read_back(&self, part: u32) -> Result<(), ResticError> {
        let subset = format!("--read-data-subset={part}/{CHECK_PARTS}");
        self.run(&["check", &subset], TRANSFER_TIMEOUT).map(drop)
    }

    /// Removes snapshots, and returns those that the store has kept. Up to 0.18, restic exits with 0
    /// if a store refuses the deletion (<https://github.com/restic/restic/issues/5233>).
    pub(crate) fn forget(&self, ids: &[String]) -> Result<Vec<String>, ResticError> {
        let mut arguments = vec!["forget", "--"];
        arguments.extend(ids.iter().map(String::as_str));
        match self.run(&arguments, TRANSFER_TIMEOUT) {
            Ok(_) | Err(ResticError::Partial(..)) => {}
            Err(error) => return Err(error),
        }

        let mut kept = self.snapshot_files()?;
        kept.retain(|id| ids.contains(id));
        Ok(kept)
    }

    /// Removes the data that no snapshot has.
    pub(crate) fn prune(&self) -> Result<(), ResticError> {
        self.run(&["prune"], TRANSFER_TIMEOUT).map(drop)
    }
}
