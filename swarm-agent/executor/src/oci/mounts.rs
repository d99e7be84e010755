//! The mount table of a container: Docker's fixed part, the three files of the agent, the user's
//! mounts. A user's mount replaces a fixed one at the same place.

use std::collections::BTreeSet;
use std::path::Path;

use oci_spec::runtime::Mount as OciMount;
use swarm_model::types::{BindMount, Mount, MountKind, ReadOnlyBelow};

use super::{Prepared, strings};
use crate::Error;

const DEFAULT_PROPAGATION: &str = "rprivate";
const PROPAGATIONS: [&str; 6] = [
    "rprivate", "private", "rshared", "shared", "rslave", "slave",
];

/// What Docker mounts into every container: target, type, source, options.
const FIXED: [(&str, &str, &str, &[&str]); 7] = [
    ("/proc", "proc", "proc", &["nosuid", "noexec", "nodev"]),
    (
        "/dev",
        "tmpfs",
        "tmpfs",
        &["nosuid", "strictatime", "mode=755", "size=65536k"],
    ),
    (
        "/dev/pts",
        "devpts",
        "devpts",
        &[
            "nosuid",
            "noexec",
            "newinstance",
            "ptmxmode=0666",
            "mode=0620",
            "gid=5",
        ],
    ),
    (
        "/sys",
        "sysfs",
        "sysfs",
        &["nosuid", "noexec", "nodev", "ro"],
    ),
    (
        "/sys/fs/cgroup",
        "cgroup",
        "cgroup",
        &["ro", "nosuid", "noexec", "nodev"],
    ),
    (
        "/dev/mqueue",
        "mqueue",
        "mqueue",
        &["nosuid", "noexec", "nodev"],
    ),
    (
        "/dev/shm",
        "tmpfs",
        "shm",
        &["nosuid", "noexec", "nodev", "mode=1777", "size=67108864"],
    ),
];

/// The mounts in the order the runtime makes them: parents before children.
pub(crate) fn all(prepared: &Prepared, read_only: bool) -> Result<Vec<OciMount>, Error> {
    let files = [
        (&prepared.resolv_conf_file, "/etc/resolv.conf"),
        (&prepared.hostname_file, "/etc/hostname"),
        (&prepared.hosts_file, "/etc/hosts"),
    ];
    let files = files.map(|(file, target)| {
        let mut mount = bind(file, target, &["rbind", "rprivate"]);
        add_options(&mut mount, read_only.then_some("ro"));
        mount
    });
    table(files, prepared.mounts.clone())
}

/// The fixed mounts and the name files, as far as the user's mounts do not replace them, and then
/// those.
pub(super) fn table(
    name_files: impl IntoIterator<Item = OciMount>,
    mut users: Vec<OciMount>,
) -> Result<Vec<OciMount>, Error> {
    // Stable, so siblings stay in the user's order.
    users.sort_by_key(depth);
    let mut targets = BTreeSet::new();
    for mount in &users {
        if !targets.insert(mount.destination().as_path()) {
            let target = mount.destination().display().to_string();
            return Err(Error::DuplicateMount { target });
        }
    }
    let fixed = FIXED
        .map(|(target, kind, source, options)| mount(target, kind, Path::new(source), options));
    let mut result: Vec<OciMount> = fixed.into_iter().chain(name_files).collect();
    if targets.contains(Path::new("/dev")) {
        result.retain(|mount| !mount.destination().starts_with("/dev"));
    }
    result.retain(|mount| !targets.contains(mount.destination().as_path()));
    result.extend(users);
    Ok(result)
}

pub(super) fn depth(mount: &OciMount) -> usize {
    mount.destination().to_string_lossy().matches('/').count()
}

/// The propagation that the container's root needs, or mounts would not propagate through it.
pub(crate) fn root_propagation(mounts: &[OciMount]) -> Option<&'static str> {
    let has = |mode| {
        mounts
            .iter()
            .flat_map(options)
            .any(|option| option.ends_with(mode))
    };
    let shared = has("shared").then_some("shared");
    shared.or_else(|| has("slave").then_some("rslave"))
}

pub(crate) fn mount(target: &str, kind: &str, source: &Path, options: &[&str]) -> OciMount {
    let mut mount = OciMount::default();
    mount
        .set_destination(target.into())
        .set_typ(Some(kind.to_owned()))
        .set_source(Some(source.to_owned()))
        .set_options(Some(strings(options)));
    mount
}

pub(crate) fn bind(source: &Path, target: &str, options: &[&str]) -> OciMount {
    mount(target, "bind", source, options)
}

pub(crate) fn options(mount: &OciMount) -> &[String] {
    mount.options().as_deref().unwrap_or_default()
}

pub(super) fn add_options(mount: &mut OciMount, added: impl IntoIterator<Item: Into<String>>) {
    let options = mount.options_mut().get_or_insert_default();
    options.extend(added.into_iter().map(Into::into));
}

/// What the runtime does for a user's mount. `source` is where its data is on the host; memory has
/// none.
pub(crate) fn of_user(mount: &Mount, source: &Path) -> OciMount {
    let target = normalise(&mount.target);
    let mut read_only: &[&str] = &["ro"];
    let mut oci = match &mount.kind {
        MountKind::Bind(wanted) => {
            let kind = if wanted.non_recursive {
                "bind"
            } else {
                "rbind"
            };
            if is_read_only_below(wanted) {
                read_only = &["ro", "rro"];
            }
            bind(source, &target, &[kind, propagation(wanted)])
        }
        MountKind::Volume(_) => bind(source, &target, &["rbind", DEFAULT_PROPAGATION]),
        MountKind::Tmpfs(wanted) => {
            let exec = if wanted.exec { "exec" } else { "noexec" };
            let options = [exec, "nosuid", "nodev"];
            let mut tmpfs = self::mount(&target, "tmpfs", Path::new("tmpfs"), &options);
            if wanted.size_bytes > 0 {
                add_options(&mut tmpfs, [format!("size={}", wanted.size_bytes)]);
            }
            if wanted.mode > 0 {
                add_options(&mut tmpfs, [format!("mode={:o}", wanted.mode)]);
            }
            tmpfs
        }
    };
    if mount.read_only {
        add_options(&mut oci, read_only.iter().copied());
    }
    oci
}

/// One `--tmpfs`. Of two options that contradict each other, the runtime takes the later one.
pub(crate) fn tmpfs(target: &str, options: &[String]) -> OciMount {
    let defaults = ["noexec", "nosuid", "nodev"];
    let mut mount = mount(target, "tmpfs", Path::new("tmpfs"), &defaults);
    add_options(&mut mount, options);
    mount
}

fn propagation(bind: &BindMount) -> &str {
    match bind.propagation.as_str() {
        "" => DEFAULT_PROPAGATION,
        given => given,
    }
}

/// Whether a read-only mount covers what is mounted below its source. With another propagation that
/// may change later, so Docker leaves it is.
fn is_read_only_below(bind: &BindMount) -> bool {
    match bind.read_only_below {
        ReadOnlyBelow::Never => false,
        ReadOnlyBelow::Always => true,
        ReadOnlyBelow::IfPossible => !bind.non_recursive && propagation(bind).ends_with("private"),
    }
}

/// `/a//b/./c/` as `/a/b/c`, so that two spellings of a place are seen as one.
pub(crate) fn normalise(path: &str) -> String {
    let parts: Vec<&str> = path
        .split('/')
        .filter(|part| !part.is_empty() && *part != ".")
        .collect();
    format!("/{}", parts.join("/"))
}

/// Docker's checks that need no access to the host.
pub fn validate(mount: &Mount) -> Result<(), Error> {
    let kind = kind_name(&mount.kind);
    let fail = |reason: String| Err(Error::InvalidMount { kind, reason });
    if mount.target.is_empty() {
        return fail("field Target must not be empty".to_owned());
    }
    if !mount.target.starts_with('/') {
        return fail(format!(
            "invalid mount path: '{}' mount path must be absolute",
            mount.target
        ));
    }
    if normalise(&mount.target) == "/" || mount.target.split('/').any(|part| part == "..") {
        return fail(format!(
            "invalid specification: destination can't be '{}'",
            mount.target
        ));
    }
    if let MountKind::Bind(bind) = &mount.kind {
        let BindMount {
            source,
            propagation,
            ..
        } = bind;
        if source.is_empty() {
            return fail("field Source must not be empty".to_owned());
        }
        if !source.starts_with('/') {
            return fail(format!(
                "invalid mount path: '{source}' mount path must be absolute"
            ));
        }
        if !propagation.is_empty() && !PROPAGATIONS.contains(&propagation.as_str()) {
            return fail(format!("invalid propagation mode: {propagation}"));
        }
        let always = bind.read_only_below == ReadOnlyBelow::Always;
        if always && (bind.non_recursive || self::propagation(bind) != DEFAULT_PROPAGATION) {
            return fail("a recursively read-only mount needs the propagation rprivate".to_owned());
        }
    }
    Ok(())
}

pub(crate) fn kind_name(kind: &MountKind) -> &'static str {
    match kind {
        MountKind::Bind(_) => "bind",
        MountKind::Volume(_) => "volume",
        MountKind::Tmpfs(_) => "tmpfs",
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::types::TmpfsMount;

    use super::*;
    use crate::oci::tests::prepared;

    fn volume(target: &str, source: &str) -> OciMount {
        let mount = Mount {
            target: target.to_owned(),
            ..Mount::default()
        };
        of_user(&mount, Path::new(source))
    }

    #[test]
    fn a_users_mount_replaces_a_fixed_one_and_parents_come_first() {
        let shm = Mount {
            target: "/dev/shm".to_owned(),
            read_only: true,
            kind: MountKind::Tmpfs(TmpfsMount {
                size_bytes: 1024,
                mode: 0o1770,
                exec: false,
            }),
        };
        let mut prepared = prepared();
        prepared.mounts = vec![
            volume("/data/deep/", "/1"),
            volume("/data", "/2"),
            volume("/etc/hosts", "/3"),
            of_user(&shm, Path::new("")),
        ];
        let mounts = all(&prepared, false).unwrap();
        let tail: Vec<&str> = mounts
            .iter()
            .map(|m| m.destination().to_str().unwrap())
            .skip(6)
            .collect();
        assert_eq!(
            tail,
            [
                "/etc/resolv.conf",
                "/etc/hostname",
                "/data",
                "/data/deep",
                "/etc/hosts",
                "/dev/shm"
            ]
        );
        let shm = mounts.last().unwrap();
        assert_eq!(
            options(shm),
            ["noexec", "nosuid", "nodev", "size=1024", "mode=1770", "ro"]
        );
    }

    #[test]
    fn a_users_dev_replaces_everything_below_it() {
        let mut prepared = prepared();
        prepared.mounts = vec![volume("/dev", "/dev")];
        let mut mounts = all(&prepared, false).unwrap();
        mounts.retain(|mount| mount.destination().starts_with("/dev"));
        assert_eq!(mounts, prepared.mounts);
    }

    #[test]
    fn the_same_place_twice_is_refused() {
        let mut prepared = prepared();
        prepared.mounts = vec![volume("/x", "/1"), volume("//x/.", "/2")];
        assert_eq!(
            all(&prepared, false).unwrap_err().to_string(),
            "Duplicate mount point: /x"
        );
    }

    #[test]
    fn bad_mounts_are_refused_with_dockers_messages() {
        let bind = |target: &str, source: &str| Mount {
            target: target.into(),
            read_only: false,
            kind: MountKind::Bind(BindMount {
                source: source.into(),
                ..BindMount::default()
            }),
        };
        for (mount, text) in [
            (bind("", "/a"), "field Target must not be empty"),
            (
                bind("a", "/a"),
                "invalid mount path: 'a' mount path must be absolute",
            ),
            (
                bind("/", "/a"),
                "invalid specification: destination can't be '/'",
            ),
            (
                bind("/a/../..", "/a"),
                "invalid specification: destination can't be '/a/../..'",
            ),
            (bind("/a", ""), "field Source must not be empty"),
            (
                bind("/a", "b"),
                "invalid mount path: 'b' mount path must be absolute",
            ),
        ] {
            let error = validate(&mount).unwrap_err().to_string();
            assert_eq!(
                error,
                format!("invalid mount config for type \"bind\": {text}")
            );
        }
        assert!(validate(&bind("/a/..b", "/a")).is_ok());
    }
}
