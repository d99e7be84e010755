//! The tar header of a file on the disk, for the archives that the agent and the command line write.

use std::{fs::Metadata, io, os::unix::fs::MetadataExt as _};

use rustix::fs::{major, minor};
use tar::Header;

/// Returns the header of an entry without content. The caller sets the size of a regular file.
pub fn tar_header(metadata: &Metadata) -> io::Result<Header> {
    let mut header = Header::new_gnu();
    header.set_metadata(metadata);
    header.set_size(0);

    // `set_metadata` leaves the file's type in the mode, wraps a time before 1970, and sets no device.
    header.set_mode(metadata.mode() & 0o7777);
    header.set_mtime(metadata.mtime().try_into().unwrap_or(0));
    header.set_device_major(major(metadata.rdev()))?;
    header.set_device_minor(minor(metadata.rdev()))?;

    Ok(header)
}
