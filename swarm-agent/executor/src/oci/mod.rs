//! Turns a container's setup into the OCI runtime specification that Docker would have written for
//! it. Pure: paths, users and what the host can do come in resolved.
//!
//! An option of containers needs one line here and none elsewhere in this crate, because the user's
//! specification is handed through, and kept, as a whole:
//!
//! | what the option concerns | where its line is |
//! |---|---|
//! | the process: arguments, user, rights, limits | `process::process` |
//! | its `oom_score_adj` | `oom_score::of` |
//! | namespaces, cgroup, devices, kernel parameters | `linux::linux` |
//! | files and directories | `mounts::all` |
//! | what only a standalone or privileged container has | `standalone::apply` |
//! | variables with secrets | `secret_env::apply` |
//! | its devices, and the namespaces of other containers | `host_edits::HostEdits::apply`, at each start |
//!
//! `plugin` makes the specification of a managed plugin from the same parts.
//!
//! The defaults of `oci-spec`'s `Spec`, `Process`, `Linux` and `LinuxCapabilities` are not empty,
//! and are not Docker's: they have ambient capabilities, for example. So these types are made only
//! by `assemble`, `process::new`, `linux::new` and `process::capability_sets`.

#[cfg(test)]
#[cfg(any(target_arch = "x86_64", clippy))] // the lints check the code for arm64
mod dockerd_tests;
pub(crate) mod host_edits;
pub(crate) mod init;
pub(crate) mod linux;
pub(crate) mod mounts;
pub(crate) mod oom_score;
pub(crate) mod plugin;
pub(crate) mod process;
pub(crate) mod seccomp;
mod seccomp_profile;
pub(crate) mod secret_env;
pub(crate) mod standalone;
pub(crate) mod user;

use std::fmt::Display;
use std::path::PathBuf;

use oci_spec::runtime::{Linux, Mount, Process, Root, Spec};
use serde::Serialize;
use serde_json::Value;
use swarm_agent_images::image::ImageDefaults;
use swarm_model::types::{ContainerSpec, Ulimit};

use crate::Error;
use crate::host::HostFeatures;
use crate::oci::user::ResolvedUser;
use crate::spec::{ContainerId, ContainerSetup};

const SELINUX_LABEL: &str = "an SELinux label (--security-opt label, Privileges.SELinuxContext) is \
    not supported: this host has SELinux, and the container would run without the label";

/// What a specification needs from the host, looked up by the caller.
#[derive(Clone, Debug)]
pub(crate) struct Prepared {
    pub(crate) user: ResolvedUser,
    /// The user's mounts and the image's volumes, with their sources on the host.
    pub(crate) mounts: Vec<Mount>,
    /// `/etc/hostname`, `/etc/hosts`, `/etc/resolv.conf` on the host.
    pub(crate) hostname_file: PathBuf,
    pub(crate) hosts_file: PathBuf,
    pub(crate) resolv_conf_file: PathBuf,
    pub(crate) cgroups_path: String,
    pub(crate) host: HostFeatures,
    /// Empty: the runtime sets none.
    pub(crate) apparmor_profile: String,
    /// The node's ulimits. Of two with one name, the later one counts.
    pub(crate) default_ulimits: Vec<Ulimit>,
    /// The binary that runs as process 1 of containers with `--init`.
    pub(crate) init_binary: PathBuf,
}

pub(crate) fn hostname<'a>(id: &'a ContainerId, spec: &'a ContainerSpec) -> &'a str {
    if spec.hostname.is_empty() {
        id.short()
    } else {
        &spec.hostname
    }
}

/// The whole document. Refuses what no container could be started with.
pub(crate) fn build(
    id: &ContainerId,
    setup: &ContainerSetup,
    image: &ImageDefaults,
    prepared: &Prepared,
) -> Result<Spec, Error> {
    let spec = &setup.spec;
    if prepared.host.selinux && spec.privileges.needs_selinux() {
        return Err(Error::invalid_setting(SELINUX_LABEL.to_owned()));
    }
    let mut args = process::arguments(spec, image)?;
    let mut mounts = mounts::all(prepared, spec.read_only)?;
    if spec.init == Some(true) {
        args.splice(0..0, [init::TARGET.to_owned(), "--".to_owned()]);
        mounts.push(mounts::bind(
            &prepared.init_binary,
            init::TARGET,
            &["bind", "ro"],
        ));
    }
    let host = &prepared.host;
    let mut capabilities =
        process::capabilities(&spec.capability_add, &spec.capability_drop, host)?;
    let options = setup.runtime_options();
    if options.as_ref().is_some_and(|it| it.privileged) {
        capabilities = process::all_capabilities(host);
    }
    let mut process = process::process(id, spec, image, prepared, args, &capabilities)?;
    let score = i32::try_from(oom_score::of(setup, host)).map_err(invalid)?;
    process.set_oom_score_adj(Some(score));
    let mut document = assemble(
        process,
        root("rootfs".into(), spec.read_only),
        mounts,
        linux::linux(setup, prepared, &capabilities)?,
    );
    document.set_hostname(Some(hostname(id, spec).to_owned()));
    if let Some(options) = &options {
        standalone::apply(&mut document, setup, options, host)?;
    }
    Ok(document)
}

fn assemble(process: Process, root: Root, mounts: Vec<Mount>, linux: Linux) -> Spec {
    let mut document = Spec::default();
    document
        .set_version("1.0.2".to_owned())
        .set_process(Some(process))
        .set_root(Some(root))
        .set_mounts(Some(mounts))
        .set_linux(Some(linux))
        .set_hostname(None)
        .set_annotations(None);
    document
}

fn root(path: PathBuf, read_only: bool) -> Root {
    let mut root = Root::default();
    root.set_path(path).set_readonly(Some(read_only));
    root
}

pub(crate) fn is_read_only(document: &Spec) -> bool {
    document.root().as_ref().and_then(Root::readonly) == Some(true)
}

/// The user and the group of the first process.
pub(crate) fn owner(document: &Spec) -> Option<(u32, u32)> {
    let user = document.process().as_ref()?.user();
    Some((user.uid(), user.gid()))
}

/// A specification or a part of one, as containerd takes it. Sets and maps come out in any order,
/// so compare values, never these bytes.
pub(crate) fn encode(value: &impl Serialize) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value).map_err(invalid)
}

/// Reads a specification that any release has stored. Those before 0.4.0 copied the arguments of a
/// user's seccomp rules as they were, in spellings that only Go's decoder takes.
pub(crate) fn decode(bytes: &[u8]) -> Result<Spec, Error> {
    let mut stored: Value = serde_json::from_slice(bytes).map_err(unreadable)?;
    let filter = stored.pointer_mut("/linux/seccomp").map(Value::take);
    let mut document: Spec = serde_json::from_value(stored).map_err(unreadable)?;
    if let (Some(filter), Some(linux)) = (filter, document.linux_mut()) {
        linux.set_seccomp(seccomp_profile::read_stored(filter)?);
    }
    Ok(document)
}

pub(crate) fn unreadable(reason: impl Display) -> Error {
    Error::BadResponse {
        call: "get container",
        reason: format!("runtime specification: {reason}"),
    }
}

fn invalid(reason: impl Display) -> Error {
    Error::invalid_setting(format!("invalid runtime specification: {reason}"))
}

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;
    use swarm_model::types::{ResourceRequirements, Resources};

    use super::*;

    pub(crate) fn prepared() -> Prepared {
        Prepared {
            user: ResolvedUser {
                uid: 0,
                gid: 0,
                additional_gids: vec![0],
            },
            mounts: vec![],
            hostname_file: "/state/hostname".into(),
            hosts_file: "/state/hosts".into(),
            resolv_conf_file: "/state/resolv.conf".into(),
            cgroups_path: "/swarm/c1".into(),
            host: HostFeatures::default(),
            apparmor_profile: String::new(),
            default_ulimits: vec![],
            init_binary: "/state/swarm-init".into(),
        }
    }

    fn id() -> ContainerId {
        ContainerId::new("0123456789abcdef").unwrap()
    }

    fn image() -> ImageDefaults {
        ImageDefaults {
            cmd: vec!["sh".into()],
            ..ImageDefaults::default()
        }
    }

    /// What the runtime gets.
    pub(super) fn written(value: &impl Serialize) -> Value {
        serde_json::from_slice(&encode(value).unwrap()).unwrap()
    }

    #[test]
    fn the_seccomp_arguments_of_earlier_releases_keep_their_meaning() {
        let built = build(&id(), &ContainerSetup::default(), &image(), &prepared()).unwrap();
        assert_eq!(decode(&encode(&built).unwrap()).unwrap(), built);
        let filter = |argument| {
            let rule =
                json!({ "names": ["clone"], "action": "SCMP_ACT_ERRNO", "args": [argument] });
            json!({ "defaultAction": "SCMP_ACT_ALLOW", "architectures": [], "syscalls": [rule] })
        };
        let op = "SCMP_CMP_MASKED_EQ";
        let mut stored = written(&built);
        stored["linux"]["seccomp"] = filter(json!({ "Value": 6, "ValueTwo": 2, "op": op }));
        let read = decode(&encode(&stored).unwrap()).unwrap();
        assert_eq!(
            written(&read)["linux"]["seccomp"],
            filter(json!({ "index": 0, "value": 6, "valueTwo": 2, "op": op }))
        );
    }

    #[test]
    fn a_plain_container_gets_dockers_defaults() {
        let document = build(&id(), &ContainerSetup::default(), &image(), &prepared()).unwrap();
        let document = written(&document);
        assert_eq!(document["hostname"], "0123456789ab");
        assert_eq!(document["process"]["cwd"], "/");
        assert_eq!(document["process"]["args"], json!(["sh"]));
        assert_eq!(
            document["root"],
            json!({ "path": "rootfs", "readonly": false })
        );
        assert_eq!(document["linux"]["cgroupsPath"], "/swarm/c1");
        let bounding = document["process"]["capabilities"]["bounding"]
            .as_array()
            .unwrap();
        assert_eq!(bounding.len(), 14);
        let targets: Vec<&str> = document["mounts"]
            .as_array()
            .unwrap()
            .iter()
            .map(|m| m["destination"].as_str().unwrap())
            .collect();
        assert_eq!(
            targets,
            [
                "/proc",
                "/dev",
                "/dev/pts",
                "/sys",
                "/sys/fs/cgroup",
                "/dev/mqueue",
                "/dev/shm",
                "/etc/resolv.conf",
                "/etc/hostname",
                "/etc/hosts",
            ]
        );
    }

    #[test]
    fn a_modern_host_adds_a_cgroup_namespace_and_an_apparmor_profile() {
        let thermal = "/sys/devices/system/cpu/cpu0/thermal_throttle";
        let document = |prepared| build(&id(), &ContainerSetup::default(), &image(), &prepared);
        let mut modern = prepared();
        modern.host.cgroup_v2 = true;
        modern.host.thermal_paths = vec![thermal.to_owned()];
        modern.apparmor_profile = "swarm-default".into();
        let mut expected = written(&document(prepared()).unwrap());
        assert_eq!(expected["process"].get("apparmorProfile"), None);
        expected["process"]["apparmorProfile"] = json!("swarm-default");
        for (list, added) in [
            ("namespaces", json!({ "type": "cgroup" })),
            ("maskedPaths", json!(thermal)),
        ] {
            expected["linux"][list].as_array_mut().unwrap().push(added);
        }
        let expected: Spec = serde_json::from_value(expected).unwrap();
        assert_eq!(document(modern).unwrap(), expected);
    }

    #[test]
    fn only_a_host_with_selinux_refuses_a_label() {
        for (selinux, level, is_disabled, is_refused) in [
            (true, "s0:c1", false, true),
            (true, "s0:c1", true, false),
            (true, "", false, false),
            (false, "s0:c1", false, false),
        ] {
            let (mut setup, mut prepared) = (ContainerSetup::default(), prepared());
            setup.spec.privileges.selinux_label.level = level.into();
            setup.spec.privileges.selinux_disabled = is_disabled;
            prepared.host.selinux = selinux;
            let refusal = build(&id(), &setup, &image(), &prepared).err();
            let refusal = refusal.map(|error| error.to_string());
            assert_eq!(refusal.as_deref(), is_refused.then_some(SELINUX_LABEL));
        }
    }

    #[test]
    fn every_option_is_found_in_the_runtime_specification() {
        let spec = ContainerSpec {
            hostname: "web".into(),
            read_only: true,
            tty: true,
            init: Some(true),
            sysctls: [("net.core.somaxconn".to_owned(), "10".to_owned())].into(),
            ulimits: vec![Ulimit {
                name: "nofile".into(),
                soft: 10,
                hard: -1,
            }],
            oom_score_adj: -500,
            ..ContainerSpec::default()
        };
        let setup = ContainerSetup {
            spec,
            netns: Some("/run/netns/x".into()),
            resources: ResourceRequirements {
                limits: Resources {
                    nano_cpus: 500_000_000,
                    memory_bytes: 64 << 20,
                },
                pids_limit: 50,
                reservations: Resources {
                    nano_cpus: 0,
                    memory_bytes: 32 << 20,
                },
                memory_swappiness: Some(10),
                ..ResourceRequirements::default()
            },
            ..ContainerSetup::default()
        };
        let mut prepared = prepared();
        prepared.user = ResolvedUser {
            uid: 33,
            gid: 44,
            additional_gids: vec![50],
        };
        let document = build(&id(), &setup, &image(), &prepared).unwrap();
        let document = written(&document);
        let process = &document["process"];
        assert_eq!(process["args"], json!(["/sbin/docker-init", "--", "sh"]));
        let init = document["mounts"].as_array().unwrap().last().unwrap();
        assert_eq!(init["source"], "/state/swarm-init");
        assert_eq!(
            process["user"],
            json!({ "uid": 33, "gid": 44, "additionalGids": [50] })
        );
        assert_eq!(process["terminal"], true);
        assert_eq!(process["oomScoreAdj"], -500);
        assert_eq!(
            process["rlimits"],
            json!([{ "type": "RLIMIT_NOFILE", "soft": 10, "hard": u64::MAX }])
        );
        let linux = &document["linux"];
        assert_eq!(
            linux["resources"]["cpu"],
            json!({ "period": 100_000, "quota": 50_000 })
        );
        assert_eq!(
            linux["resources"]["memory"],
            json!({ "limit": 67_108_864, "reservation": 33_554_432, "swap": 134_217_728, "swappiness": 10 })
        );
        assert_eq!(linux["resources"]["pids"], json!({ "limit": 50 }));
        assert_eq!(linux["sysctl"]["net.core.somaxconn"], "10");
        let namespaces = linux["namespaces"].as_array().unwrap();
        assert!(namespaces.contains(&json!({ "type": "network", "path": "/run/netns/x" })));
    }
}
