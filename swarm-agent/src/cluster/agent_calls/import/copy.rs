//! One pass between the two copies of a volume, and the record that makes the next one safe. All of
//! it blocks.

use std::{
    fs, io,
    path::{Path, PathBuf},
    thread,
};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use swarm_agent_executor::{Volume, copier};
use swarm_disk::Survives;
use swarm_model::import::{Fingerprint, Side, Verdict, VolumeRecord};

/// Both are in the directory of our volume, beside `_data`.
const RECORD: &str = "import.json";
const INDEX: &str = "import-index";

/// The data directories of the engines that have the volume.
#[derive(Clone, Debug)]
pub(super) struct Copies {
    pub(super) docker: Option<PathBuf>,
    pub(super) own: Option<PathBuf>,
    /// A directory for temporary files.
    pub(super) temporary: PathBuf,
}

/// The two copies at one time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Comparison {
    record: VolumeRecord,
    docker: Option<Fingerprint>,
    own: Option<Fingerprint>,
}

impl Comparison {
    pub(super) fn of(&self, side: Side) -> Option<Fingerprint> {
        match side {
            Side::Docker => self.docker,
            Side::Own => self.own,
        }
    }

    pub(super) fn verdict(&self, to: Side) -> Verdict {
        self.record.verdict(to, self.of(to.other()), self.of(to))
    }
}

pub(super) fn has_record(own: &Volume) -> bool {
    own.mountpoint.with_file_name(RECORD).exists()
}

impl Copies {
    pub(super) fn data(&self, side: Side) -> io::Result<&Path> {
        let data = match side {
            Side::Docker => self.docker.as_deref(),
            Side::Own => self.own.as_deref(),
        };
        data.ok_or_else(|| io::Error::other("the volume has been removed"))
    }

    fn fingerprint(&self, data: &Path) -> io::Result<Fingerprint> {
        let it = copier::fingerprint(data, &self.temporary)?;
        Ok(Fingerprint {
            directory: it.directory,
            files: it.files,
            is_empty: it.is_empty,
        })
    }

    /// A damaged record counts as none, with which nothing is overwritten.
    pub(super) fn compare(&self) -> io::Result<Comparison> {
        let stored = self.own.as_ref().map(|it| it.with_file_name(RECORD));
        let record = stored.and_then(|it| serde_json::from_slice(&fs::read(it).ok()?).ok());
        let look = |data: Option<&Path>| data.map(|it| self.fingerprint(it)).transpose();
        thread::scope(|scope| {
            let docker = scope.spawn(|| look(self.docker.as_deref()));
            let own = look(self.own.as_deref());
            let docker = docker
                .join()
                .map_err(|_| io::Error::other("a thread has panicked"));
            Ok(Comparison {
                record: record.unwrap_or_default(),
                docker: docker??,
                own: own?,
            })
        })
    }

    fn write(&self, record: VolumeRecord) -> io::Result<()> {
        let path = self.data(Side::Own)?.with_file_name(RECORD);
        swarm_disk::replace(
            &path,
            &serde_json::to_vec(&record)?,
            0o644,
            Survives::PowerCut,
        )
    }

    /// Notes that the destination is incomplete, and that nothing is known of its content.
    pub(super) fn begin(&self, to: Side, before: &Comparison) -> io::Result<VolumeRecord> {
        let source = before.of(to.other()).ok_or(io::ErrorKind::NotFound)?;
        let record = VolumeRecord::copying(to, source);
        self.write(record).map(|()| record)
    }

    /// Overwrites the destination. `before` is the comparison that has allowed it.
    pub(super) fn pass(
        &self,
        to: Side,
        before: &Comparison,
        is_last: bool,
        progress: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> io::Result<()> {
        let (source, destination) = (self.data(to.other())?, self.data(to)?);
        let index = self.data(Side::Own)?.with_file_name(INDEX);
        let is_intact = before.verdict(to) == Verdict::Copy;
        let base = before.of(to).filter(|_| is_intact);
        let base = base.and_then(|it| before.record.base(to, it));
        let record = self.begin(to, before)?;
        let pass = copier::Pass { base, is_last };
        let copied = copier::copy(source, destination, &index, pass, progress);
        let recorded = self
            .fingerprint(destination)
            .and_then(|copy| match &copied {
                Ok(_) if is_last => self.write(record.copied(to, copy)),
                _ => self.write(record.paused(to, copy, copied.as_ref().ok().map(|it| it.id))),
            });
        copied.and(recorded)?;
        if is_last {
            fs::remove_dir_all(index)?;
        }
        Ok(())
    }

    /// Lets a later import overwrite our copy as it is now.
    pub(super) fn discard(&self) -> io::Result<()> {
        let Comparison { docker, own, .. } = self.compare()?;
        own.map_or(Ok(()), |own| {
            self.write(VolumeRecord::discarded(docker, own))
        })
    }
}

/// Exchanges the content of two volumes of one engine, atomically.
pub(super) fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?;
    [one, other]
        .into_iter()
        .try_for_each(swarm_disk::sync_parent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_copy_goes_on_unless_its_end_is_unknown() {
        let top = tempfile::tempdir().unwrap();
        let [docker, own] = ["docker/_data", "own/_data"].map(|it| top.path().join(it));
        for data in [&docker, &own] {
            fs::create_dir_all(data).unwrap();
        }
        fs::write(docker.join("table"), "rows").unwrap();
        let copies = Copies {
            docker: Some(docker),
            own: Some(own.clone()),
            temporary: top.path().to_owned(),
        };
        let now = || copies.compare().unwrap();
        let verdicts = || [Side::Own, Side::Docker].map(|to| now().verdict(to));
        copies
            .pass(Side::Own, &now(), false, &mut |_| Ok(()))
            .unwrap();
        let cancel = &mut |_| Err(io::Error::other("cancelled"));
        copies.pass(Side::Own, &now(), true, cancel).unwrap_err();
        assert_eq!(verdicts(), [Verdict::Copy, Verdict::Keep]);
        copies
            .pass(Side::Own, &now(), true, &mut |_| Ok(()))
            .unwrap();
        assert_eq!(verdicts(), [Verdict::Keep, Verdict::Keep]);
        fs::write(own.join("more"), "rows").unwrap();
        assert_eq!(verdicts(), [Verdict::Keep, Verdict::Copy]);
        copies.begin(Side::Docker, &now()).unwrap();
        assert_eq!(verdicts(), [Verdict::Keep, Verdict::SetAside]);
        fs::write(own.with_file_name(RECORD), "{").unwrap();
        assert_eq!(verdicts(), [Verdict::Unrecorded; 2]);
    }
}
