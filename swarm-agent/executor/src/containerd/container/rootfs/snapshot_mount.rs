//! mount(2) for snapshots. The kernel reads one page of options, which the full paths of some 50
//! layers fill. Their paths are therefore given relative to the directory that they share.

use std::io;
use std::path::Path;

use containerd_client::types::Mount;
use nix::mount::MsFlags;
use nix::sched::{CloneFlags, unshare};

/// The smallest page, without the terminating zero. The kernel would cut off the rest.
const MAX_DATA_BYTES: usize = 4095;

pub(crate) fn mount(snapshot: &Mount, target: &Path) -> io::Result<()> {
    // Such as `format/mkdir/overlay`, which the erofs snapshotter of containerd 2.2 returns.
    if snapshot.r#type.contains('/') {
        return Err(io::Error::other(format!(
            "the mount type {} needs containerd's mount manager, which is not supported: start the agent with another --snapshotter",
            snapshot.r#type
        )));
    }
    let (flags, options) = split_options(&snapshot.options);
    let target = std::path::absolute(target)?;
    let mount = |data: &str| {
        let (source, kind) = (snapshot.source.as_str(), snapshot.r#type.as_str());
        nix::mount::mount(Some(source), &target, Some(kind), flags, Some(data))
    };
    let data = options.join(",");
    if data.len() <= MAX_DATA_BYTES {
        return Ok(mount(&data)?);
    }
    let relative = relative_layers(&options).filter(|(_, data)| data.len() <= MAX_DATA_BYTES);
    let (directory, data) = relative.ok_or_else(|| io::Error::other("too many layers"))?;
    // In a thread of its own, whose working directory is no longer that of the process.
    let mounted = std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            unshare(CloneFlags::CLONE_FS)?;
            nix::unistd::chdir(directory)?;
            mount(&data)
        });
        thread.join()
    });
    Ok(mounted.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)
}

/// The same files, read-only. An overlay gets its upper directory as the top lower one: with an
/// upper directory, unmounting it would sync the whole file system of the snapshots.
pub(super) fn read_only(snapshot: &Mount) -> Mount {
    let mut options = snapshot.options.iter();
    let upper = options.find_map(|option| option.strip_prefix("upperdir="));
    let changed =
        snapshot
            .options
            .iter()
            .filter_map(|option| match (option.split_once('='), upper) {
                (Some(("upperdir" | "workdir", _)), _) => None,
                (Some(("lowerdir", lower)), Some(upper)) => {
                    Some(format!("lowerdir={upper}:{lower}"))
                }
                (_, _) => Some(option.clone()),
            });
    Mount {
        options: changed.chain(["ro".to_owned()]).collect(),
        ..snapshot.clone()
    }
}

/// The flags and the data of mount(2). The host runs nothing of an image and uses none of its
/// devices.
fn split_options(options: &[String]) -> (MsFlags, Vec<&str>) {
    let mut flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    let mut data = Vec::new();
    for option in options {
        match option.as_str() {
            "ro" => flags |= MsFlags::MS_RDONLY,
            "bind" => flags |= MsFlags::MS_BIND,
            "rbind" => flags |= MsFlags::MS_BIND | MsFlags::MS_REC,
            "rw" => {}
            other => data.push(other),
        }
    }
    (flags, data)
}

/// The directory that has all lower layers, and the options with their paths from there.
fn relative_layers<'a>(options: &[&'a str]) -> Option<(&'a Path, String)> {
    let (lower, others): (Vec<&str>, Vec<&str>) = options
        .iter()
        .partition(|option| option.starts_with("lowerdir="));
    let layers = lower.first()?.strip_prefix("lowerdir=")?.split(':');
    let layers: Vec<&Path> = layers.map(Path::new).collect();
    let mut parents = layers.first()?.ancestors().skip(1);
    let shared = parents.find(|parent| layers.iter().all(|layer| layer.starts_with(parent)))?;
    let relative = layers
        .iter()
        .map(|layer| layer.strip_prefix(shared).ok()?.to_str());
    let lower = format!(
        "lowerdir={}",
        relative.collect::<Option<Vec<_>>>()?.join(":")
    );
    Some((shared, [&others[..], &[&lower]].concat().join(",")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_for_containerds_mount_manager_is_refused_by_name() {
        let snapshot = Mount {
            r#type: "format/mkdir/overlay".to_owned(),
            ..Mount::default()
        };
        let target = tempfile::tempdir().unwrap();
        let refusal = mount(&snapshot, target.path()).unwrap_err().to_string();
        assert!(refusal.contains("format/mkdir/overlay needs"), "{refusal}");
    }
}
