//! Tar archives: of local files for `cp` and for build contexts, and of files in memory.

mod pack;
#[cfg(test)]
mod tests;
mod unpack;

pub(crate) use pack::{Owners, Packer, append_file};
pub(crate) use unpack::Unpacker;

use std::io;
use std::path::Path;

use crate::values::input;

/// The only extended attribute that Docker's client sends, and the key of its PAX record.
const CAPABILITY: &str = "security.capability";
const CAPABILITY_RECORD: &str = "SCHILY.xattr.security.capability";

/// Puts the file's name into an error.
fn about(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| {
        let text = format!("{}: {}", path.display(), input::reason(&error));
        io::Error::new(error.kind(), text)
    }
}
