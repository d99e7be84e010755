//! File operations that survive a crash, a power cut and a full disk.
//!
//! A rename alone is atomic only while the kernel runs. After a power cut, ext4 and XFS may show
//! the new name with no content, so a file that must last is synced before the rename, and its
//! directory after it.

mod tar_header;

use std::{
    fmt::Display,
    fs::{self, File, Permissions},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown},
    path::{Path, PathBuf},
};

pub use tar_header::tar_header;
use tracing::warn;

/// What a written file has to survive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survives {
    /// The end of any process. For files that mean nothing after a reboot.
    Crash,
    /// A power cut as well: the file and its directory are synced.
    PowerCut,
}

/// Replaces a file atomically: a reader sees the old content or the new. On an error the old
/// content stays. The file gets exactly `mode`, and the group of its directory.
pub fn replace(path: &Path, content: &[u8], mode: u32, survives: Survives) -> io::Result<()> {
    let temporary = with_suffix(path, ".new");
    remove(&temporary)?; // an interrupted replacement may have left it
    let written = write_new(&temporary, content, mode, survives);
    if let Err(error) = written.and_then(|()| fs::rename(&temporary, path)) {
        // On a full disk the fragment would take the space that the next attempt needs.
        drop(remove(&temporary));
        return Err(error);
    }
    match survives {
        Survives::Crash => Ok(()),
        Survives::PowerCut => sync_parent(path),
    }
}

fn write_new(path: &Path, content: &[u8], mode: u32, survives: Survives) -> io::Result<()> {
    let mut options = fs::OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(mode).open(path)?;
    let group = fs::metadata(parent(path))?.gid();
    if file.metadata()?.gid() != group {
        fchown(&file, None, Some(group))?;
    }
    file.set_permissions(Permissions::from_mode(mode))?; // whatever the umask is
    file.write_all(content)?;
    match survives {
        Survives::Crash => Ok(()),
        Survives::PowerCut => file.sync_all(),
    }
}

/// Makes the creation, renaming or removal of `path` survive a power cut.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent(path))?.sync_all()
}

/// Removes a file. Succeeds as well if there is none.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Renames a damaged file that can be rebuilt to `NAME.unreadable`, and logs the `problem` and
/// the `consequence` with its name. The caller goes on as if there were no file.
pub fn set_aside(path: &Path, problem: &dyn Display, consequence: &str) {
    let aside = with_suffix(path, ".unreadable");
    let (file, kept) = (path.display(), aside.display());
    match fs::rename(path, &aside) {
        Ok(()) => warn!("cannot read {file} ({problem}): {consequence}; the file is now {kept}"),
        Err(error) => warn!("cannot read {file} ({problem}) or rename it ({error}): {consequence}"),
    }
}

fn parent(path: &Path) -> &Path {
    let named = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    named.unwrap_or_else(|| Path::new("."))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        let entries = fs::read_dir(dir).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> = names.collect();
        names.sort();
        names
    }

    #[test]
    fn a_file_is_replaced_with_its_mode_despite_the_remains_of_an_interrupted_attempt() {
        for survives in [Survives::Crash, Survives::PowerCut] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("state.json");
            replace(&path, b"old", 0o600, survives).unwrap();
            fs::write(dir.path().join("state.json.new"), "hal").unwrap();
            replace(&path, b"new", 0o666, survives).unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"new");
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o666);
            assert_eq!(names(dir.path()), ["state.json"]);
        }
    }

    #[test]
    fn a_failed_replacement_leaves_no_fragment() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a-directory");
        fs::create_dir(&path).unwrap();
        replace(&path, b"new", 0o600, Survives::PowerCut).unwrap_err();
        assert_eq!(names(dir.path()), ["a-directory"]);
    }

    #[test]
    fn a_damaged_file_is_kept_under_another_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.json");
        fs::write(&path, "hal").unwrap();
        set_aside(&path, &"cut short", "it is rebuilt");
        assert_eq!(names(dir.path()), ["state.json.unreadable"]);
    }
}
