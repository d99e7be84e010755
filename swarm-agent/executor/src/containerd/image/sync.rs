//! Makes an unpacked layer survive a power cut. Blocks.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::thread;

use swarm_executor_base::sys::blocking::sync_tree;

/// With more files and directories than this, a flush of the whole file system is quicker than one for
/// each, although it also writes the pages of other programs.
const MAX_ENTRIES: usize = 2048;
/// The syncs that wait at once share a commit of the journal, and a flush of the disk's cache.
const THREADS: usize = 16;

/// No container has the directory yet, so nothing changes it meanwhile.
pub(super) fn sync_layer(directory: &Path) -> io::Result<()> {
    let Some(mut paths) = files_and_directories(directory)? else {
        return sync_tree(directory);
    };
    // The snapshotter has made the directory and its parent for this layer.
    paths.extend(directory.ancestors().skip(1).take(2).map(Path::to_owned));

    let sync = |paths: &[PathBuf]| paths.iter().try_for_each(|it| File::open(it)?.sync_all());
    thread::scope(|scope| {
        let parts = paths.chunks(paths.len().div_ceil(THREADS));
        let threads: Vec<_> = parts.map(|part| scope.spawn(move || sync(part))).collect();
        let mut results = threads.into_iter().map(thread::ScopedJoinHandle::join);
        results.try_for_each(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// `None` if there are too many. Links and special files are synced with their directories.
fn files_and_directories(top: &Path) -> io::Result<Option<Vec<PathBuf>>> {
    let (mut found, mut waiting) = (Vec::new(), vec![top.to_owned()]);
    while let Some(directory) = waiting.pop() {
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            let kind = entry.file_type()?;
            if kind.is_dir() {
                waiting.push(entry.path());
            } else if kind.is_file() {
                found.push(entry.path());
            }
            if found.len() + waiting.len() > MAX_ENTRIES {
                return Ok(None);
            }
        }
        found.push(directory);
    }
    Ok(Some(found))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use nix::sys::stat::Mode;

    use super::*;

    #[test]
    fn no_link_is_followed_and_no_pipe_is_opened() {
        let top = tempfile::tempdir().unwrap();
        let layer = top.path().join("1/fs");
        fs::create_dir_all(layer.join("etc")).unwrap();
        fs::write(layer.join("etc/file"), "x").unwrap();
        symlink("/", layer.join("root")).unwrap();
        symlink("nowhere", layer.join("dangling")).unwrap();
        nix::unistd::mkfifo(&layer.join("pipe"), Mode::S_IRWXU).unwrap();

        let mut found = files_and_directories(&layer).unwrap().unwrap();
        found.sort();
        assert_eq!(
            found,
            [layer.clone(), layer.join("etc"), layer.join("etc/file")]
        );
        sync_layer(&layer).unwrap();
    }
}
