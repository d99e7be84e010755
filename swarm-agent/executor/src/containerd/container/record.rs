//! The record of a container, which containerd keeps for us as an extension of its own object: the
//! setup and what was made of it. It is written once, and an agent that has lost its own files
//! still finds it.

use std::collections::HashMap;

use containerd_client::services::v1::Container as Stored;
use oci_spec::runtime::{Mount as OciMount, Process, Spec};
use prost_types::Any;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use swarm_model::health_check::HealthPlan;
use swarm_model::types::{ContainerSpec, Labels, Mount, MountKind, VolumeMount};

use super::lifecycle::timestamp;
use crate::oci;
use crate::spec::{ContainerId, ContainerSetup};
use crate::{EffectiveConfig, Error, Isolation, SIGTERM, Timestamp};

const EXTENSION: &str = "swarm.container";
/// containerd refuses a label whose key and value are longer together.
const MAX_LABEL_BYTES: usize = 4096;
/// containerd and its plugins act on such labels: they stop and restart containers, start log
/// binaries on the host, and keep or collect content.
const RESERVED_LABELS: [&str; 3] = ["containerd.io/", "io.containerd.", "io.cri-containerd"];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) version: u32,
    pub(crate) setup: ContainerSetup,
    pub(crate) image_id: String,
    pub(crate) command: Vec<String>,
    pub(crate) created_at: Timestamp,
    /// Resolved from specification and image.
    pub(crate) stop_signal: u32,
    pub(crate) cgroups_path: String,
    /// Resolved from specification and image. `None` if the container's health is not checked.
    #[serde(default)]
    pub(crate) health: Option<HealthPlan>,
    #[serde(default)]
    pub(crate) isolation: Isolation,
    #[serde(default)]
    pub(crate) effective: EffectiveConfig,
}

impl Record {
    /// Records without a version are the first format, see [`upgrade`].
    pub(crate) const VERSION: u32 = 2;

    fn parse(bytes: &[u8]) -> serde_json::Result<Self> {
        let value: Value = serde_json::from_slice(bytes)?;
        let first_format = value.get("version").is_none();
        serde_json::from_value(if first_format { upgrade(value) } else { value })
    }

    pub(crate) fn to_extensions(&self) -> Result<HashMap<String, Any>, Error> {
        let value = serde_json::to_vec(self).map_err(|error| Error::BadResponse {
            call: "create container",
            reason: error.to_string(),
        })?;
        let any = Any {
            type_url: EXTENSION.to_owned(),
            value,
        };
        Ok(HashMap::from([(EXTENSION.to_owned(), any)]))
    }

    /// `None` if the container was not made by this executor.
    pub(crate) fn from_stored(stored: &Stored) -> Option<Self> {
        let extension = stored.extensions.get(EXTENSION)?;
        Some(Self::parse(&extension.value).unwrap_or_else(|_| Self::salvage(stored)))
    }

    /// A container that this executor has not made counts as missing.
    pub(super) fn of(id: &ContainerId, stored: &Stored) -> Result<Self, Error> {
        Self::from_stored(stored).ok_or_else(|| Error::NoSuchContainer { id: id.clone() })
    }

    /// Why the record cannot be read, if it cannot.
    pub(crate) fn damage(stored: &Stored) -> Option<serde_json::Error> {
        Self::parse(&stored.extensions.get(EXTENSION)?.value).err()
    }

    /// What containerd's own object shows: enough to list, adopt, stop and remove the container,
    /// and to keep its volumes from being removed under it.
    fn salvage(stored: &Stored) -> Self {
        let oci = runtime_spec(stored).ok();
        let process = oci.as_ref().and_then(|oci| oci.process().as_ref());
        let mounts = oci.iter().flat_map(Spec::mounts).flatten();
        let cgroup = oci
            .as_ref()
            .and_then(|oci| oci.linux().as_ref()?.cgroups_path().as_ref());
        let profile = process.and_then(|it| it.apparmor_profile().clone());
        let spec = ContainerSpec {
            image: stored.image.clone(),
            labels: stored.labels.clone().into_iter().collect(),
            mounts: mounts.filter_map(named_volume).collect(),
            tty: process.and_then(Process::terminal) == Some(true),
            ..ContainerSpec::default()
        };
        Self {
            version: Self::VERSION,
            setup: ContainerSetup {
                spec,
                name: stored.id.clone(),
                ..ContainerSetup::default()
            },
            image_id: String::new(),
            command: process.and_then(|it| it.args().clone()).unwrap_or_default(),
            created_at: timestamp(stored.created_at),
            stop_signal: SIGTERM,
            cgroups_path: cgroup.map_or_default(|it| it.display().to_string()),
            health: None,
            effective: EffectiveConfig::default(),
            isolation: Isolation {
                apparmor_profile: profile.unwrap_or_default(),
                ..Isolation::default()
            },
        }
    }
}

/// The volume that a mount of the runtime specification shows.
fn named_volume(mount: &OciMount) -> Option<Mount> {
    let directory = mount.source().as_ref()?.to_str()?.strip_suffix("/_data")?;
    Some(Mount {
        target: mount.destination().to_str()?.to_owned(),
        read_only: false,
        kind: MountKind::Volume(VolumeMount {
            source: directory.rsplit_once("/volumes/")?.1.to_owned(),
            ..VolumeMount::default()
        }),
    })
}

/// Turns a record of the first format into one of the second. The first had a flat specification of
/// the executor's own (`spec`), in which `null` stood for what was not set.
fn upgrade(mut record: Value) -> Value {
    let Some(Value::Object(mut spec)) = record.get_mut("spec").map(Value::take) else {
        return record;
    };
    spec.retain(|_, value| !value.is_null());
    if let Some(directory) = spec.remove("workdir") {
        spec.insert("dir".to_owned(), directory);
    }
    let mounts = spec.get_mut("mounts").and_then(Value::as_array_mut);
    for mount in mounts.into_iter().flatten() {
        if let Some(kind) = mount.get_mut("kind") {
            *kind = upgrade_mount(kind);
        }
    }
    let resources = spec.remove("resources").unwrap_or_default();
    let number = |name: &str| resources[name].as_i64().unwrap_or(0);
    let mut setup = Map::new();
    for name in ["name", "netns", "hosts", "resolv_conf", "log"] {
        setup.extend(spec.remove(name).map(|value| (name.to_owned(), value)));
    }
    setup.insert("spec".to_owned(), Value::Object(spec));
    setup.insert(
        "resources".to_owned(),
        json!({
            "limits": { "nano_cpus": number("nano_cpus"), "memory_bytes": number("memory_bytes") },
            "pids_limit": number("pids"),
            "reservations": { "nano_cpus": 0, "memory_bytes": number("memory_reservation_bytes") },
        }),
    );
    record["setup"] = Value::Object(setup);
    record["version"] = json!(Record::VERSION);
    record
}

fn upgrade_mount(kind: &Value) -> Value {
    if let Some(bind) = kind.get("Bind") {
        // `RecursivePrivate` was `rprivate`.
        let propagation = bind["propagation"].as_str().unwrap_or_default();
        let propagation = propagation.replace("Recursive", "r").to_lowercase();
        return json!({ "Bind": { "source": bind["source"], "propagation": propagation } });
    }
    if let Some(volume) = kind.get("Volume") {
        let source = volume["name"].as_str().unwrap_or_default();
        let (no_copy, labels) = (&volume["no_copy"], &volume["labels"]);
        return json!({ "Volume": { "source": source, "no_copy": no_copy, "labels": labels } });
    }
    let number = |name: &str| kind["Tmpfs"][name].as_u64().unwrap_or(0);
    json!({ "Tmpfs": { "size_bytes": number("size_bytes"), "mode": number("mode") } })
}

/// The OCI runtime specification in containerd's object.
pub(crate) fn runtime_spec(stored: &Stored) -> Result<Spec, Error> {
    oci::decode(stored.spec.as_ref().map_or(&[], |any| &any.value))
}

/// Labels for people with `ctr`; those containerd would refuse or obey are only in the record.
pub(crate) fn visible_labels(labels: &Labels) -> HashMap<String, String> {
    let fits = |(key, value): &(&String, &String)| {
        let is_reserved = RESERVED_LABELS.iter().any(|prefix| key.starts_with(prefix));
        !key.is_empty() && !is_reserved && key.len() + value.len() <= MAX_LABEL_BYTES
    };
    let visible = labels.iter().filter(fits);
    visible
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_model::types::{BindMount, ResourceRequirements, Resources, TmpfsMount, Ulimit};

    use super::*;
    use crate::LogRotation;

    /// As version 0.1.0 wrote it; a container that runs since then has it for ever.
    const FIRST: &[u8] = include_bytes!("../../../tests/golden/record-1.json");
    /// As this version writes it.
    const SECOND: &[u8] = include_bytes!("../../../tests/golden/record-2.json");
    const ONE_FILE: LogRotation = LogRotation {
        max_size_bytes: None,
        max_files: 1,
    };

    fn record() -> Record {
        let mount = |target: &str, read_only, kind| Mount {
            target: target.to_owned(),
            read_only,
            kind,
        };
        let bind = MountKind::Bind(BindMount {
            source: "/srv".to_owned(),
            propagation: "rslave".to_owned(),
            ..BindMount::default()
        });
        let volume = |name: &str| {
            MountKind::Volume(VolumeMount {
                source: name.to_owned(),
                no_copy: true,
                labels: [("a".to_owned(), "b".to_owned())].into(),
                ..VolumeMount::default()
            })
        };
        let tmpfs = |size_bytes, mode| {
            MountKind::Tmpfs(TmpfsMount {
                size_bytes,
                mode,
                exec: false,
            })
        };
        let spec = ContainerSpec {
            image: "host:5000/web:1".to_owned(),
            labels: [("com.docker.swarm.task.id".to_owned(), "t1".to_owned())].into(),
            args: vec!["serve".to_owned()],
            hostname: "web".to_owned(),
            env: vec!["A=1".to_owned()],
            dir: "/srv".to_owned(),
            user: "web".to_owned(),
            init: Some(false),
            stop_signal: "SIGINT".to_owned(),
            stop_grace_period: Some(Duration::from_secs(30)),
            mounts: vec![
                mount("/b", true, bind),
                mount("/v", false, volume("data")),
                mount("/w", false, volume("")),
                mount("/s", false, tmpfs(4096, 0o700)),
                mount("/t", false, tmpfs(0, 0)),
            ],
            ulimits: vec![Ulimit {
                name: "nofile".to_owned(),
                soft: 64,
                hard: -1,
            }],
            ..ContainerSpec::default()
        };
        Record {
            version: Record::VERSION,
            setup: ContainerSetup {
                spec,
                resources: ResourceRequirements {
                    limits: Resources {
                        nano_cpus: 500_000_000,
                        memory_bytes: 67_108_864,
                    },
                    pids_limit: 50,
                    ..ResourceRequirements::default()
                },
                name: "web.1.t1".to_owned(),
                netns: Some("/run/swarm/netns/t1".into()),
                hosts: "127.0.0.1\tlocalhost\n".to_owned(),
                resolv_conf: "nameserver 127.0.0.11\n".to_owned(),
                log: Some(ONE_FILE),
                ..ContainerSetup::default()
            },
            image_id: "sha256:00".to_owned(),
            command: vec!["/bin/web".to_owned(), "serve".to_owned()],
            created_at: Timestamp(1_766_000_000_000_000_000),
            stop_signal: 2,
            cgroups_path: "/swarm/c1".to_owned(),
            health: None,
            effective: EffectiveConfig::default(),
            isolation: Isolation::default(),
        }
    }

    #[test]
    fn records_of_every_version_are_read() {
        for (name, bytes) in [("first", FIRST), ("second", SECOND)] {
            assert_eq!(Record::parse(bytes).unwrap(), record(), "{name}");
        }
    }

    #[test]
    fn a_record_may_lack_options_and_have_unknown_ones() {
        let mut newer: Value = serde_json::from_slice(SECOND).unwrap();
        newer["setup"]["spec"] = json!({ "image": "a:1", "option_of_the_future": true });
        newer["setup"]["resources"] = json!({});
        let bytes = newer.to_string().into_bytes();
        let read = Record::parse(&bytes).unwrap();
        assert_eq!(read.setup.spec.image, "a:1");
        assert_eq!(read.setup.resources, ResourceRequirements::default());
    }

    #[test]
    fn labels_that_containerd_obeys_stay_in_the_record() {
        let keys = [
            "containerd.io/restart.status",
            "containerd.io/restart.loguri",
            "containerd.io/gc.ref.content.0",
            "io.cri-containerd.kind",
            "com.example.containerd.io/team",
        ];
        let labels = keys.map(|key| (key.to_owned(), "x".to_owned())).into();
        assert_eq!(
            visible_labels(&labels).into_keys().collect::<Vec<_>>(),
            keys[4..]
        );
    }
}
