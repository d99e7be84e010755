//! The process of a container: arguments, environment, user, capabilities, limits, with Docker's
//! rules for what the image says and what the caller overrides.

use std::collections::BTreeMap;

use oci_spec::runtime::{
    Box as ConsoleSize, BoxBuilder, Capability, LinuxCapabilities, PosixRlimit, PosixRlimitBuilder,
    PosixRlimitType, Process, User,
};
use swarm_agent_images::image::ImageDefaults;
use swarm_model::types::{ContainerSpec, Ulimit};

use super::{Prepared, invalid};
use crate::Error;
use crate::host::HostFeatures;
use crate::oci::user::ResolvedUser;
use crate::spec::ContainerId;

pub(super) const DEFAULT_PATH: &str =
    "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// What a Docker container may do without being asked.
const DEFAULT_CAPABILITIES: [Capability; 14] = [
    Capability::Chown,
    Capability::DacOverride,
    Capability::Fsetid,
    Capability::Fowner,
    Capability::Mknod,
    Capability::NetRaw,
    Capability::Setgid,
    Capability::Setuid,
    Capability::Setfcap,
    Capability::Setpcap,
    Capability::NetBindService,
    Capability::SysChroot,
    Capability::Kill,
    Capability::AuditWrite,
];

/// All that the kernel knows, in the order of their numbers (`linux/capability.h`, Linux 6.x).
const ALL_CAPABILITIES: [Capability; 41] = [
    Capability::Chown,
    Capability::DacOverride,
    Capability::DacReadSearch,
    Capability::Fowner,
    Capability::Fsetid,
    Capability::Kill,
    Capability::Setgid,
    Capability::Setuid,
    Capability::Setpcap,
    Capability::LinuxImmutable,
    Capability::NetBindService,
    Capability::NetBroadcast,
    Capability::NetAdmin,
    Capability::NetRaw,
    Capability::IpcLock,
    Capability::IpcOwner,
    Capability::SysModule,
    Capability::SysRawio,
    Capability::SysChroot,
    Capability::SysPtrace,
    Capability::SysPacct,
    Capability::SysAdmin,
    Capability::SysBoot,
    Capability::SysNice,
    Capability::SysResource,
    Capability::SysTime,
    Capability::SysTtyConfig,
    Capability::Mknod,
    Capability::Lease,
    Capability::AuditWrite,
    Capability::AuditControl,
    Capability::Setfcap,
    Capability::MacOverride,
    Capability::MacAdmin,
    Capability::Syslog,
    Capability::WakeAlarm,
    Capability::BlockSuspend,
    Capability::AuditRead,
    Capability::Perfmon,
    Capability::Bpf,
    Capability::CheckpointRestore,
];

/// ENTRYPOINT and CMD with the user's overrides: a user's entrypoint drops the image's CMD, an
/// empty one (`--entrypoint ""`) only removes the image's.
pub(crate) fn arguments(spec: &ContainerSpec, image: &ImageDefaults) -> Result<Vec<String>, Error> {
    let args = spec.args.as_slice();
    let mut arguments: Vec<String> = match spec.command.as_slice() {
        [] if args.is_empty() => [image.entrypoint.as_slice(), &image.cmd].concat(),
        [] => [image.entrypoint.as_slice(), args].concat(),
        [single] if single.is_empty() && args.is_empty() => image.cmd.clone(),
        [single] if single.is_empty() => args.to_vec(),
        entrypoint => [entrypoint, args].concat(),
    };
    if arguments.first().is_some_and(String::is_empty) {
        arguments.remove(0);
    }
    if arguments.is_empty() {
        Err(Error::NoCommand)
    } else {
        Ok(arguments)
    }
}

/// Docker's own variables, then the image's, then the user's; a bare name removes.
pub(crate) fn environment(
    id: &ContainerId,
    spec: &ContainerSpec,
    image: &ImageDefaults,
) -> Vec<String> {
    let mut env = vec![
        DEFAULT_PATH.to_owned(),
        format!("HOSTNAME={}", super::hostname(id, spec)),
    ];
    if spec.tty {
        env.push("TERM=xterm".to_owned());
    }
    merge_environment(&mut env, &image.env);
    merge_environment(&mut env, &spec.env);
    env
}

pub(crate) fn merge_environment(env: &mut Vec<String>, changes: &[String]) {
    for change in changes {
        let name = change.split('=').next().unwrap_or(change);
        let same = |entry: &String| entry.split('=').next() == Some(name);
        if !change.contains('=') {
            env.retain(|entry| !same(entry));
        } else if let Some(existing) = env.iter_mut().find(|entry| same(entry)) {
            existing.clone_from(change);
        } else {
            env.push(change.clone());
        }
    }
}

/// Every capability that a container can have on this host.
pub(crate) fn all_capabilities(host: &HostFeatures) -> Vec<Capability> {
    let numbered = ALL_CAPABILITIES.into_iter().enumerate();
    let present = numbered.filter(|(number, _)| host.missing_capabilities & (1 << number) == 0);
    present.map(|(_, name)| name).collect()
}

/// Docker's set plus `add` minus `drop`; `ALL` works in both, `CAP_` may be left out.
pub(crate) fn capabilities(
    add: &[String],
    drop: &[String],
    host: &HostFeatures,
) -> Result<Vec<Capability>, Error> {
    let known = |name: &String| {
        let upper = name.to_ascii_uppercase();
        let bare = upper.strip_prefix("CAP_").unwrap_or(&upper);
        let found = bare.parse::<Capability>();
        found.map_err(|_| Error::UnknownCapability { name: name.clone() })
    };
    let (add_all, add) = split_all(add);
    let (drop_all, drop) = split_all(drop);
    let added = add.into_iter().map(known).collect::<Result<Vec<_>, _>>()?;
    let dropped = drop.into_iter().map(known).collect::<Result<Vec<_>, _>>()?;
    let mut result: Vec<Capability> = if add_all {
        all_capabilities(host)
    } else if drop_all {
        Vec::new()
    } else {
        DEFAULT_CAPABILITIES.to_vec()
    };
    result.retain(|capability| !dropped.contains(capability));
    for capability in added {
        if !result.contains(&capability) {
            result.push(capability);
        }
    }
    Ok(result)
}

/// Whether `ALL` is named, and the other names.
fn split_all(names: &[String]) -> (bool, Vec<&String>) {
    let is_all =
        |name: &&String| name.eq_ignore_ascii_case("ALL") || name.eq_ignore_ascii_case("CAP_ALL");
    (
        names.iter().any(|name| is_all(&name)),
        names.iter().filter(|name| !is_all(name)).collect(),
    )
}

pub(crate) fn process(
    id: &ContainerId,
    spec: &ContainerSpec,
    image: &ImageDefaults,
    prepared: &Prepared,
    args: Vec<String>,
    capabilities: &[Capability],
) -> Result<Process, Error> {
    let workdir = if spec.dir.is_empty() {
        &image.workdir
    } else {
        &spec.dir
    };
    let limits = prepared.default_ulimits.iter().chain(&spec.ulimits);
    let limits = limits.map(|limit| (limit.name.to_ascii_lowercase(), limit));
    let limits = limits.collect::<BTreeMap<_, _>>().into_values().map(rlimit);
    let profile = Some(&prepared.apparmor_profile).filter(|name| !name.is_empty());
    let mut process = new(args, environment(id, spec, image), workdir, capabilities);
    process
        .set_terminal(Some(spec.tty))
        .set_user(user(&prepared.user))
        .set_no_new_privileges(Some(spec.privileges.no_new_privileges))
        .set_rlimits(Some(limits.collect::<Result<_, _>>()?))
        .set_apparmor_profile(profile.cloned());
    Ok(process)
}

/// A process of root, without a terminal or limits.
pub(super) fn new(
    args: Vec<String>,
    env: Vec<String>,
    workdir: &str,
    capabilities: &[Capability],
) -> Process {
    let mut process = Process::default();
    process
        .set_args(Some(args))
        .set_env(Some(env))
        .set_cwd(if workdir.is_empty() { "/" } else { workdir }.into())
        .set_capabilities(Some(capability_sets(capabilities)))
        .set_no_new_privileges(Some(false))
        .set_rlimits(None)
        // Otherwise the process would inherit the -998 of containerd's shim.
        .set_oom_score_adj(Some(0));
    process
}

pub(crate) fn user(resolved: &ResolvedUser) -> User {
    let mut user = User::default();
    user.set_uid(resolved.uid)
        .set_gid(resolved.gid)
        .set_additional_gids(Some(resolved.additional_gids.clone()));
    user
}

pub(crate) fn console_size([height, width]: [u16; 2]) -> Result<ConsoleSize, Error> {
    let size = BoxBuilder::default().height(height).width(width);
    size.build().map_err(invalid)
}

/// The same for every user: execve(2) takes them from all but root, except for what the file's own
/// capabilities grant, and with no-new-privileges it grants only what was permitted before.
/// Never ambient or inheritable: a container's processes would hand them on (CVE-2022-24769).
pub(crate) fn capability_sets(capabilities: &[Capability]) -> LinuxCapabilities {
    let all = || Some(capabilities.iter().copied().collect());
    let mut sets = LinuxCapabilities::default();
    sets.set_bounding(all())
        .set_effective(all())
        .set_permitted(all())
        .set_inheritable(None)
        .set_ambient(None);
    sets
}

fn rlimit(ulimit: &Ulimit) -> Result<PosixRlimit, Error> {
    let kind = format!("RLIMIT_{}", ulimit.name.to_ascii_uppercase()).parse();
    let kind: PosixRlimitType = kind.map_err(|_| Error::UnknownUlimit {
        name: ulimit.name.clone(),
    })?;
    // -1 is "unlimited": RLIM_INFINITY is all ones.
    let value = |limit: i64| u64::try_from(limit).unwrap_or(u64::MAX);
    let limit = PosixRlimitBuilder::default().typ(kind);
    let limit = limit.soft(value(ulimit.soft)).hard(value(ulimit.hard));
    limit.build().map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn entrypoint_and_cmd_combine_as_dockers_do() {
        let image = |entrypoint, cmd| ImageDefaults {
            entrypoint: words(entrypoint),
            cmd: words(cmd),
            ..ImageDefaults::default()
        };
        let empty_entrypoint = vec![String::new()];
        for (entrypoint, cmd, command, args, expected) in [
            ("e", "c", words(""), "", "e c"),
            ("e", "c", words(""), "a b", "e a b"),
            ("e", "c", words("x y"), "", "x y"),
            ("e", "c", words("x"), "a", "x a"),
            ("", "c d", words(""), "", "c d"),
            ("e", "c", empty_entrypoint.clone(), "a", "a"),
            ("e", "c", empty_entrypoint.clone(), "", "c"),
        ] {
            let spec = ContainerSpec {
                command,
                args: words(args),
                ..ContainerSpec::default()
            };
            let found = arguments(&spec, &image(entrypoint, cmd)).unwrap();
            assert_eq!(found, words(expected), "{spec:?}");
        }
        for command in [words(""), empty_entrypoint] {
            let spec = ContainerSpec {
                command,
                ..ContainerSpec::default()
            };
            let refused = arguments(&spec, &image("", ""));
            assert!(matches!(refused, Err(Error::NoCommand)));
        }
    }

    #[test]
    fn environment_is_layered_and_names_without_value_remove() {
        let image = ImageDefaults {
            env: words("PATH=/p A=image B=image C=1"),
            ..Default::default()
        };
        let spec = ContainerSpec {
            env: words("A=user C D=x=y"),
            hostname: "h".into(),
            tty: true,
            ..Default::default()
        };
        let id = ContainerId::new("abc").unwrap();
        assert_eq!(
            environment(&id, &spec, &image),
            words("PATH=/p HOSTNAME=h TERM=xterm A=user B=image D=x=y")
        );
    }

    #[test]
    fn capabilities_are_added_to_and_dropped_from_dockers_set() {
        for (add, drop, expected) in [
            ("", "", 14),
            ("net_admin", "", 15),
            ("CAP_NET_ADMIN CHOWN", "MKNOD", 14),
            ("", "ALL", 0),
            ("CHOWN", "ALL", 1),
            ("ALL", "", 41),
            ("ALL", "SYS_ADMIN", 40),
        ] {
            let found = capabilities(&words(add), &words(drop), &HostFeatures::default()).unwrap();
            assert_eq!(found.len(), expected, "{add} / {drop}: {found:?}");
        }
        let error = capabilities(&words("NOPE"), &[], &HostFeatures::default())
            .unwrap_err()
            .to_string();
        assert_eq!(
            error,
            "invalid CapAdd or CapDrop: unknown capability: \"NOPE\""
        );
    }

    #[test]
    fn every_limit_that_managers_accept_is_known_and_no_other() {
        let named = |name: &str| {
            let name = name.to_owned();
            rlimit(&Ulimit {
                name,
                soft: 1,
                hard: 1,
            })
        };
        for name in swarm_model::types::ULIMITS {
            named(name).unwrap();
        }
        let error = named("files").unwrap_err();
        assert_eq!(error.to_string(), "invalid ulimit type: files");
    }

    #[test]
    fn no_capability_is_inheritable_or_ambient() {
        let sets = capability_sets(&ALL_CAPABILITIES);
        assert_eq!((sets.inheritable(), sets.ambient()), (&None, &None));
    }
}
