//! The process of a container: arguments, environment, user, capabilities, limits, with Docker's
//! rules for what the image says and what the caller overrides.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use swarm_agent_images::image::ImageDefaults;
use swarm_core::model::{ContainerSpec, ULIMITS, Ulimit};

use super::Prepared;
use crate::Error;
use crate::host::HostFeatures;
use crate::oci::user::ResolvedUser;
use crate::spec::ContainerId;

const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// What a Docker container may do without being asked.
const DEFAULT_CAPABILITIES: [&str; 14] = [
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_FSETID",
    "CAP_FOWNER",
    "CAP_MKNOD",
    "CAP_NET_RAW",
    "CAP_SETGID",
    "CAP_SETUID",
    "CAP_SETFCAP",
    "CAP_SETPCAP",
    "CAP_NET_BIND_SERVICE",
    "CAP_SYS_CHROOT",
    "CAP_KILL",
    "CAP_AUDIT_WRITE",
];

/// All that the kernel knows, in the order of their numbers (`linux/capability.h`, Linux 6.x).
const ALL_CAPABILITIES: [&str; 41] = [
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_DAC_READ_SEARCH",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_KILL",
    "CAP_SETGID",
    "CAP_SETUID",
    "CAP_SETPCAP",
    "CAP_LINUX_IMMUTABLE",
    "CAP_NET_BIND_SERVICE",
    "CAP_NET_BROADCAST",
    "CAP_NET_ADMIN",
    "CAP_NET_RAW",
    "CAP_IPC_LOCK",
    "CAP_IPC_OWNER",
    "CAP_SYS_MODULE",
    "CAP_SYS_RAWIO",
    "CAP_SYS_CHROOT",
    "CAP_SYS_PTRACE",
    "CAP_SYS_PACCT",
    "CAP_SYS_ADMIN",
    "CAP_SYS_BOOT",
    "CAP_SYS_NICE",
    "CAP_SYS_RESOURCE",
    "CAP_SYS_TIME",
    "CAP_SYS_TTY_CONFIG",
    "CAP_MKNOD",
    "CAP_LEASE",
    "CAP_AUDIT_WRITE",
    "CAP_AUDIT_CONTROL",
    "CAP_SETFCAP",
    "CAP_MAC_OVERRIDE",
    "CAP_MAC_ADMIN",
    "CAP_SYSLOG",
    "CAP_WAKE_ALARM",
    "CAP_BLOCK_SUSPEND",
    "CAP_AUDIT_READ",
    "CAP_PERFMON",
    "CAP_BPF",
    "CAP_CHECKPOINT_RESTORE",
];

/// ENTRYPOINT and CMD with the user's overrides: a user's entrypoint drops the image's CMD, an
/// empty one (`--entrypoint ""`) only removes the image's.
pub(crate) fn arguments(spec: &ContainerSpec, image: &ImageDefaults) -> Result<Vec<String>, Error> {
    let args = spec.args.as_slice();
    let mut arguments: Vec<String> = match spec.command.as_slice() {
        [] if args.is_empty() => [image.entrypoint.as_slice(), &image.cmd].concat(),
        [] => [image.entrypoint.as_slice(), args].concat(),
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
pub(crate) fn all_capabilities(host: &HostFeatures) -> Vec<&'static str> {
    let numbered = ALL_CAPABILITIES.into_iter().enumerate();
    let present = numbered.filter(|(number, _)| host.missing_capabilities & (1 << number) == 0);
    present.map(|(_, name)| name).collect()
}

/// Docker's set plus `add` minus `drop`; `ALL` works in both, `CAP_` may be left out.
pub(crate) fn capabilities(
    add: &[String],
    drop: &[String],
    host: &HostFeatures,
) -> Result<Vec<&'static str>, Error> {
    let known = |name: &String| {
        let upper = name.to_ascii_uppercase();
        let full = if upper.starts_with("CAP_") {
            upper
        } else {
            format!("CAP_{upper}")
        };
        ALL_CAPABILITIES
            .into_iter()
            .find(|capability| *capability == full)
            .ok_or_else(|| Error::UnknownCapability { name: name.clone() })
    };
    let (add_all, add) = split_all(add);
    let (drop_all, drop) = split_all(drop);
    let added = add.into_iter().map(known).collect::<Result<Vec<_>, _>>()?;
    let dropped = drop.into_iter().map(known).collect::<Result<Vec<_>, _>>()?;
    let mut result: Vec<&'static str> = if add_all {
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
    args: &[String],
    capabilities: &[&str],
) -> Result<Value, Error> {
    let workdir = [spec.dir.as_str(), &image.workdir, "/"];
    let workdir = workdir.into_iter().find(|dir| !dir.is_empty());
    let limits = prepared.default_ulimits.iter().chain(&spec.ulimits);
    let limits = limits.map(|limit| (limit.name.to_ascii_lowercase(), limit));
    let limits = limits.collect::<BTreeMap<_, _>>().into_values().map(rlimit);
    let mut process = json!({
        "terminal": spec.tty,
        "user": user_value(&prepared.user),
        "args": args,
        "env": environment(id, spec, image),
        "cwd": workdir,
        "capabilities": capability_sets(capabilities),
        "noNewPrivileges": spec.privileges.no_new_privileges,
        "rlimits": limits.collect::<Result<Vec<_>, _>>()?,
        // Also if it is 0: otherwise the process would inherit the -998 of containerd's shim.
        "oomScoreAdj": spec.oom_score_adj,
    });
    if !prepared.apparmor_profile.is_empty() {
        process["apparmorProfile"] = json!(prepared.apparmor_profile);
    }
    Ok(process)
}

pub(crate) fn user_value(user: &ResolvedUser) -> Value {
    json!({ "uid": user.uid, "gid": user.gid, "additionalGids": user.additional_gids })
}

/// The same for every user: execve(2) takes them from all but root, except for what the file's own
/// capabilities grant, and with no-new-privileges it grants only what was permitted before.
/// Never ambient or inheritable: a container's processes would hand them on (CVE-2022-24769).
fn capability_sets(capabilities: &[&str]) -> Value {
    json!({ "bounding": capabilities, "effective": capabilities, "permitted": capabilities })
}

fn rlimit(ulimit: &Ulimit) -> Result<Value, Error> {
    let name = ulimit.name.to_ascii_lowercase();
    if !ULIMITS.contains(&name.as_str()) {
        return Err(Error::UnknownUlimit {
            name: ulimit.name.clone(),
        });
    }
    // -1 is "unlimited": RLIM_INFINITY is all ones.
    let value = |limit: i64| u64::try_from(limit).unwrap_or(u64::MAX);
    Ok(json!({
        "type": format!("RLIMIT_{}", name.to_ascii_uppercase()),
        "soft": value(ulimit.soft),
        "hard": value(ulimit.hard),
    }))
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
    fn an_unknown_limit_is_refused() {
        let error = rlimit(&Ulimit {
            name: "files".into(),
            soft: 1,
            hard: 1,
        })
        .unwrap_err();
        assert_eq!(error.to_string(), "invalid ulimit type: files");
    }
}
