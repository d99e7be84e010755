//! Where the cgroup of a container is, and which processes are in it.
//!
//! A `cgroupsPath` of the runtime specification is a path from the root of the hierarchy, or
//! `SLICE:PREFIX:NAME` for a scope that the runtime has systemd make.

use std::fs;
use std::path::Path;

use crate::spec::ContainerId;

const SLICE: &str = ".slice";

/// The `cgroupsPath` of a container below `parent`, which is a clean absolute path.
pub(crate) fn cgroups_path(parent: &str, id: &ContainerId, has_systemd: bool) -> String {
    let name = parent.trim_start_matches('/');
    if has_systemd && name.ends_with(SLICE) && !name.contains('/') {
        format!("{name}:swarm:{id}")
    } else {
        format!("{}/{id}", parent.trim_end_matches('/'))
    }
}

/// The slice, the prefix and the name of a `cgroupsPath` that is left to systemd.
pub(crate) fn scope(cgroups_path: &str) -> Option<[&str; 3]> {
    let parts: Vec<_> = cgroups_path.split(':').collect();
    let parts = parts.try_into().ok();
    parts.filter(|_| !cgroups_path.starts_with('/'))
}

/// The directory of a `cgroupsPath`, relative to the root of the hierarchy. The slice `a-b.slice`
/// is below `a.slice`, and `-.slice` is the root (systemd.slice(5)).
pub(crate) fn directory(cgroups_path: &str) -> String {
    let Some([slice, prefix, name]) = scope(cgroups_path) else {
        return cgroups_path.trim_start_matches('/').to_owned();
    };
    let stem = slice.strip_suffix(SLICE).unwrap_or(slice);
    let dashes = stem.match_indices('-').map(|(at, _)| at);
    let ends = dashes.chain([stem.len()]).filter(|_| stem != "-");
    let mut parts: Vec<_> = ends.map(|end| [&stem[..end], SLICE].concat()).collect();
    parts.push(format!("{prefix}-{name}.scope"));
    parts.join("/")
}

/// The processes in the cgroup with this directory, and in all below it. systemd and Docker in a
/// container make such children.
pub fn cgroup_processes(directory: &Path) -> Vec<u32> {
    let (mut pending, mut found) = (vec![directory.to_owned()], Vec::new());
    while let Some(directory) = pending.pop() {
        // A cgroup may be removed at any time.
        let Ok(text) = fs::read_to_string(directory.join("cgroup.procs")) else {
            continue;
        };
        found.extend(text.lines().filter_map(|line| line.parse::<u32>().ok()));
        let entries = fs::read_dir(&directory).into_iter().flatten().flatten();
        let children = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        pending.extend(children.map(|entry| entry.path()));
    }
    // 0 stands for a process outside of our own PID namespace.
    found.retain(|pid| *pid > 0);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parent_that_names_a_slice_is_left_to_systemd_where_that_runs() {
        let id = ContainerId::new("c1").unwrap();
        for (parent, has_systemd, of_runtime, on_host) in [
            (
                "/a-b.slice",
                true,
                "a-b.slice:swarm:c1",
                "a.slice/a-b.slice/swarm-c1.scope",
            ),
            ("/-.slice", true, "-.slice:swarm:c1", "swarm-c1.scope"),
            ("/a-b.slice", false, "/a-b.slice/c1", "a-b.slice/c1"),
            ("/a/b.slice", true, "/a/b.slice/c1", "a/b.slice/c1"),
            ("/a:b:c", true, "/a:b:c/c1", "a:b:c/c1"),
            ("/", true, "/c1", "c1"),
        ] {
            let path = cgroups_path(parent, &id, has_systemd);
            assert_eq!([path.as_str(), &directory(&path)], [of_runtime, on_host]);
        }
    }

    #[test]
    fn the_processes_of_nested_cgroups_count() {
        let root = tempfile::tempdir().unwrap();
        for (cgroup, processes) in [("", ""), ("a", "7\n0\n"), ("a/b", "8\n9\n")] {
            let directory = root.path().join(cgroup);
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join("cgroup.procs"), processes).unwrap();
        }
        assert_eq!(cgroup_processes(root.path()), [7, 8, 9]);
    }
}
