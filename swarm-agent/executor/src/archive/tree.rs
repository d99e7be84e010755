//! A root file system that is a plain directory, as a plugin's is. Blocks.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use swarm_executor_base::sys::decompress::decompressed;
use swarm_executor_base::sys::tar_reader::TarReader;

use super::enter;
use super::pack::{Mounts, pack};
use super::unpack::unpack;

/// Markers in a layer (OCI image specification, "Whiteouts").
pub(super) const WHITEOUT: &str = ".wh.";
pub(super) const OPAQUE: &str = ".wh..wh..opq";

/// Unpacks a tar file, which may be compressed, into a directory.
pub(crate) fn unpack_file(archive: &Path, root: &Path) -> io::Result<()> {
    in_own_thread(|| {
        let archive = open(archive)?;
        enter(&File::open(root)?)?;
        unpack(archive, Path::new("/"), None, false)
    })
}

/// The same on top of other layers: what the layer marks as deleted is removed.
pub(crate) fn apply_layer(layer: &Path, root: &Path) -> io::Result<()> {
    in_own_thread(|| {
        let (names, files) = (open(layer)?, open(layer)?);
        enter(&File::open(root)?)?;
        let markers = remove_hidden(names)?;
        unpack(files, Path::new("/"), None, false)?;
        markers.iter().try_for_each(|marker| remove(marker))
    })
}

/// Writes the content of a directory as a tar archive.
pub(crate) fn pack_directory(root: &Path, out: impl Write + Send) -> io::Result<()> {
    in_own_thread(|| {
        enter(&File::open(root)?)?;
        pack(Path::new("/"), Path::new(""), Mounts::Included, out)
    })
}

/// To be called before [`enter`], because it may start a binary of the host.
fn open(archive: &Path) -> io::Result<Box<dyn Read>> {
    decompressed(BufReader::new(File::open(archive)?))
}

/// Removes what the layer's markers hide, and returns the markers.
fn remove_hidden(layer: impl Read) -> io::Result<Vec<PathBuf>> {
    let mut markers = Vec::new();
    for entry in TarReader::new(layer).entries()? {
        let path = Path::new("/").join(entry?.path()?);
        let name = path.file_name().and_then(|name| name.to_str());
        if name == Some(OPAQUE) {
            for inner in fs::read_dir(path.with_file_name("")).into_iter().flatten() {
                remove(&inner?.path())?;
            }
        } else if let Some(hidden) = name.and_then(|name| name.strip_prefix(WHITEOUT)) {
            remove(&path.with_file_name(hidden))?;
        } else {
            continue;
        }
        markers.push(path);
    }
    Ok(markers)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
}

/// Does something in a thread that ends afterwards, and so may change its root directory.
pub(super) fn in_own_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, work)?;
        let panicked = |_| io::Error::other("the thread has panicked");
        thread.join().map_err(panicked)?
    })
}
