//! Finds panics in the logs of a lab's agents and managers. Both recover from one, so a test would
//! pass with it.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Each panic with its log and its message.
pub(super) fn find(lab: &Path) -> Vec<String> {
    let directories = entries(lab).flat_map(|host| [host.join("state"), host]);
    let is_log = |path: &PathBuf| {
        path.file_name()
            .is_some_and(|name| name.to_string_lossy().contains(".log"))
            && path.is_file()
    };
    let mut found = Vec::new();
    for log in directories.flat_map(|it| entries(&it)).filter(is_log) {
        let bytes = fs::read(&log).unwrap_or_default();
        for report in String::from_utf8_lossy(&bytes)
            .split(" panicked at ")
            .skip(1)
        {
            let mut lines = report.lines();
            let [place, message] = [lines.next(), lines.next()].map(Option::unwrap_or_default);
            // redb panics on a damaged database, and the integrity check catches that.
            if !place.contains("/redb-") {
                found.push(format!("{}: {place} {message}", log.display()));
            }
        }
    }
    found
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
}
