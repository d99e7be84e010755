//! A last pass in two steps, of which only the first needs the source to stand still. It spools the
//! stream to the source's own disk. Where there are reflinks, it clones the files that have changed,
//! and the second step compares them.

use std::fs::File;
use std::io::{self, Seek as _, Write};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use super::clones::{Check, Clones, has_reflinks};
use super::{Pass, output, scan};
use crate::frame::Summary;

/// The state of a directory at one moment, as the difference from an earlier pass.
#[derive(Debug)]
pub struct Snapshot {
    id: u64,
    index_dir: PathBuf,
    spool: File,
    clones: Vec<(File, bool)>,
}

impl Snapshot {
    /// `index_dir` exists, and takes the spool. `check` is called before each write to that, at least
    /// twice a second, and before each part of a clone. Its error ends the pass.
    pub fn take(
        source: &Path,
        index_dir: &Path,
        base: Option<u64>,
        check: Check<'_>,
    ) -> io::Result<Self> {
        let spool = tempfile::tempfile_in(index_dir)?;
        let mut files = Vec::new();
        let clones = has_reflinks(source, index_dir).then_some(Clones {
            directory: index_dir,
            check,
            files: &mut files,
        });
        let pass = Pass {
            base,
            is_last: true,
        };
        let Summary { id, .. } = output::relay(&mut Checked(&spool, check), |output| {
            scan::run(source, index_dir, pass, UNIX_EPOCH, clones, output)
        })?;
        Ok(Self {
            id,
            index_dir: index_dir.to_owned(),
            spool,
            clones: files,
        })
    }

    /// Sends the pass. The source may have changed since.
    pub fn send(mut self, out: &mut dyn Write) -> io::Result<()> {
        self.spool.rewind()?;
        if self.clones.is_empty() {
            return io::copy(&mut self.spool, out).map(drop);
        }
        let sent = output::relay(out, |output| {
            scan::replay(&self.spool, &self.index_dir, self.id, self.clones, output)
        });
        sent.map(drop)
    }
}

struct Checked<'a>(&'a File, Check<'a>);

impl Write for Checked<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1()?;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
