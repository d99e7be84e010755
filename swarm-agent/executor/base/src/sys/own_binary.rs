//! The file from which further processes of this binary are started.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::{fs, process};

/// If an upgrade has replaced this process's file, it is the new one. If the file was removed, it
/// is the old one, for as long as this process runs.
pub fn path() -> PathBuf {
    let running = PathBuf::from(format!("/proc/{}/exe", process::id()));
    installed(&running).unwrap_or(running)
}

/// What has the name of the file behind a link of `/proc`, see `proc_pid_exe(5)`.
fn installed(link: &Path) -> Option<PathBuf> {
    let target = fs::read_link(link).ok()?;
    let target = target.as_os_str().as_bytes();
    let name = target.strip_suffix(b" (deleted)").unwrap_or(target);
    Some(PathBuf::from(OsStr::from_bytes(name))).filter(|it| it.exists())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::dir_tree::descriptor_path;

    #[test]
    fn a_binary_that_an_upgrade_has_replaced_is_found_by_its_name() {
        let top = tempfile::tempdir().unwrap();
        let [binary, new] = ["agent", "agent.new"].map(|name| top.path().join(name));
        let running = fs::File::create(&binary).unwrap();
        let found = || installed(&descriptor_path(&running));
        assert_eq!(found().as_ref(), Some(&binary));
        fs::write(&new, "").unwrap();
        fs::rename(&new, &binary).unwrap();
        assert_eq!(found().as_ref(), Some(&binary));
        fs::remove_file(&binary).unwrap();
        assert_eq!(found(), None);
    }
}
