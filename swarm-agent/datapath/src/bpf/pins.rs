//! Holds the pinned maps and programs open, so that a removed pin can be made again with all that
//! its map has.

use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use crate::bpf::{bpffs, syscall};
use crate::error::DataPathError;

/// The pins of this release's layouts, each with its object.
#[derive(Debug, Default)]
pub(crate) struct Pins(Vec<(PathBuf, OwnedFd)>);

impl Pins {
    pub(crate) fn open(directory: &Path) -> Result<Self, DataPathError> {
        let mut all = Vec::new();
        for layout in bpffs::LAYOUTS.map(|layout| directory.join(layout)) {
            for name in bpffs::file_names(&layout)? {
                let pin = layout.join(name);
                let object = syscall::open_pinned(&pin);
                let object = object.map_err(|source| bpffs::failed("open", &pin, source))?;
                all.push((pin, object));
            }
        }
        Ok(Self(all))
    }

    /// Makes the missing pins again, and the file system if that is gone too. Returns their number.
    pub(crate) fn restore(&self, directory: &Path) -> Result<usize, DataPathError> {
        let missing: Vec<_> = self.0.iter().filter(|(pin, _)| !pin.exists()).collect();
        if missing.is_empty() {
            return Ok(0);
        }

        bpffs::ensure(directory)?;
        for layout in bpffs::LAYOUTS {
            bpffs::create(&directory.join(layout))?;
        }
        for (pin, object) in &missing {
            syscall::pin(object.as_fd(), pin)
                .map_err(|source| bpffs::failed("pin", pin, source))?;
        }
        Ok(missing.len())
    }
}
