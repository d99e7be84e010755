//! The parts of a standalone container's runtime specification that differ from one start to the
//! next: device numbers, CDI specifications, and the processes of other containers.

use std::path::{Path, PathBuf};

use oci_spec::runtime::{
    Hook, Hooks, Linux, LinuxBlockIo, LinuxNamespaceType, LinuxThrottleDevice,
    LinuxThrottleDeviceBuilder, LinuxWeightDeviceBuilder, Mount, Spec,
};
use swarm_model::standalone::runtime::{IoLimit, IoLimitKind};

use super::mounts::{self, bind};
use super::standalone::is_default_shm;
use super::{invalid, is_read_only, linux};
use crate::Error;
use crate::host::cdi;
use crate::host::devices::DeviceNode;

/// What the caller has looked up on the host.
#[derive(Debug, Default)]
pub(crate) struct HostEdits {
    /// Each with the access that the device cgroup has to allow; none if it needs no rule.
    pub(crate) devices: Vec<(DeviceNode, String)>,
    /// Their device nodes are among `devices`.
    pub(crate) cdi: Vec<cdi::Edits>,
    pub(crate) io_limits: Vec<(IoLimit, DeviceNode)>,
    /// Kinds of namespaces, each with a process that is in the one to join.
    pub(crate) namespaces: Vec<(LinuxNamespaceType, u32)>,
    /// The directory of the host that is its `/dev/shm`.
    pub(crate) shm: Option<PathBuf>,
    /// Its own name files, each with the mount of another container that takes its place.
    pub(crate) name_files: Vec<(PathBuf, Mount)>,
    /// They apply unless the container sets them.
    pub(crate) link_env: Vec<String>,
}

impl HostEdits {
    pub(crate) fn apply(&self, document: &mut Spec) -> Result<(), Error> {
        if let Some(linux) = document.linux_mut() {
            self.edit_linux(linux)?;
        }
        if let Some(directory) = &self.shm {
            let mounts = document.mounts_mut().iter_mut().flatten();
            for mount in mounts.filter(|mount| is_default_shm(mount)) {
                *mount = bind(directory, "/dev/shm", &["rbind", "rprivate"]);
            }
        }
        for (own, shared) in &self.name_files {
            share_file(document, own, shared);
        }
        if let Some(process) = document.process_mut() {
            let env = process.env_mut().get_or_insert_default();
            for entry in &self.link_env {
                if !env.iter().any(|own| sets_same_variable(own, entry)) {
                    env.push(entry.clone());
                }
            }
        }
        for edits in &self.cdi {
            apply_cdi(document, edits);
        }
        Ok(())
    }

    fn edit_linux(&self, linux: &mut Linux) -> Result<(), Error> {
        for (node, access) in &self.devices {
            linux::add_device(linux, node, access);
        }
        for (limit, device) in &self.io_limits {
            let resources = linux.resources_mut().get_or_insert_default();
            add_io_limit(
                resources.block_io_mut().get_or_insert_default(),
                limit,
                device,
            )?;
        }
        for &(kind, pid) in &self.namespaces {
            let path = format!("/proc/{pid}/ns/{kind}");
            let list = linux.namespaces_mut().get_or_insert_default();
            list.retain(|other| other.typ() != kind);
            list.push(linux::namespace(kind, Some(path.into())));
        }
        Ok(())
    }
}

/// Replaces the mount of a file. The container has none if its user has mounted something there.
fn share_file(document: &mut Spec, own: &Path, shared: &Mount) {
    let read_only = is_read_only(document).then_some("ro");
    let all = document.mounts_mut().iter_mut().flatten();
    for mount in all.filter(|mount| mount.source().as_deref() == Some(own)) {
        mount.clone_from(shared);
        mounts::add_options(mount, read_only);
    }
}

fn sets_same_variable(own: &str, entry: &str) -> bool {
    own.split('=').next() == entry.split('=').next()
}

fn add_io_limit(io: &mut LinuxBlockIo, limit: &IoLimit, device: &DeviceNode) -> Result<(), Error> {
    let throttled = |list: Option<&[LinuxThrottleDevice]>| {
        let entry = LinuxThrottleDeviceBuilder::default().rate(limit.value);
        let entry = entry.major(device.major).minor(device.minor).build();
        entry
            .map(|entry| Some([list.unwrap_or_default(), &[entry]].concat()))
            .map_err(invalid)
    };
    match limit.kind {
        IoLimitKind::Weight => {
            let weight = u16::try_from(limit.value).map_err(invalid)?;
            let entry = LinuxWeightDeviceBuilder::default().weight(weight);
            let entry = entry.major(device.major).minor(device.minor).build();
            let mut list = io.weight_device().clone().unwrap_or_default();
            list.push(entry.map_err(invalid)?);
            io.set_weight_device(Some(list))
        }
        IoLimitKind::ReadBps => {
            io.set_throttle_read_bps_device(throttled(io.throttle_read_bps_device().as_deref())?)
        }
        IoLimitKind::WriteBps => {
            io.set_throttle_write_bps_device(throttled(io.throttle_write_bps_device().as_deref())?)
        }
        IoLimitKind::ReadIops => {
            io.set_throttle_read_iops_device(throttled(io.throttle_read_iops_device().as_deref())?)
        }
        IoLimitKind::WriteIops => io
            .set_throttle_write_iops_device(throttled(io.throttle_write_iops_device().as_deref())?),
    };
    Ok(())
}

fn apply_cdi(document: &mut Spec, edits: &cdi::Edits) {
    if let Some(process) = document.process_mut() {
        let env = process.env_mut().get_or_insert_default();
        for entry in &edits.env {
            env.retain(|own| !sets_same_variable(own, entry));
            env.push(entry.clone());
        }
        // The specification says to ignore the group of root.
        let groups = edits.additional_gids.iter().filter(|gid| **gid != 0);
        let own = process.user_mut().additional_gids_mut();
        own.get_or_insert_default().extend(groups);
    }
    let all = document.mounts_mut().get_or_insert_default();
    for wanted in &edits.mounts {
        let mut mount = mounts::mount(&wanted.container_path, &wanted.kind, &wanted.host_path, &[]);
        mounts::add_options(&mut mount, &wanted.options);
        all.retain(|other| other.destination() != mount.destination());
        all.push(mount);
    }
    // Parents before children.
    all.sort_by_key(mounts::depth);
    for wanted in &edits.hooks {
        let mut hook = Hook::default();
        hook.set_path(wanted.path.clone())
            .set_args(Some(wanted.args.clone()))
            .set_env(Some(wanted.env.clone()))
            .set_timeout(wanted.timeout.map(i64::from));
        let hooks = of_stage(document.hooks_mut().get_or_insert_default(), wanted.stage);
        hooks.get_or_insert_default().push(hook);
    }
}

fn of_stage(hooks: &mut Hooks, stage: cdi::Stage) -> &mut Option<Vec<Hook>> {
    match stage {
        cdi::Stage::Prestart => hooks.prestart_mut(),
        cdi::Stage::CreateRuntime => hooks.create_runtime_mut(),
        cdi::Stage::CreateContainer => hooks.create_container_mut(),
        cdi::Stage::StartContainer => hooks.start_container_mut(),
        cdi::Stage::Poststart => hooks.poststart_mut(),
        cdi::Stage::Poststop => hooks.poststop_mut(),
    }
}

#[cfg(test)]
mod tests {
    use oci_spec::runtime::LinuxDeviceType;
    use serde_json::json;
    use swarm_agent_images::image::ImageDefaults;

    use super::*;
    use crate::oci::tests::{prepared, written};
    use crate::spec::{ContainerId, ContainerSetup};

    fn plain() -> Spec {
        let mut setup = ContainerSetup::default();
        setup.spec.args.push("sh".to_owned());
        let id = ContainerId::new("c1").unwrap();
        crate::oci::build(&id, &setup, &ImageDefaults::default(), &prepared()).unwrap()
    }

    fn edited(edits: &HostEdits) -> Spec {
        let mut document = plain();
        edits.apply(&mut document).unwrap();
        document
    }

    #[test]
    fn without_edits_nothing_changes() {
        assert_eq!(edited(&HostEdits::default()), plain());
    }

    #[test]
    fn each_limit_of_a_disk_is_in_its_own_list() {
        use IoLimitKind::{ReadBps, ReadIops, Weight, WriteBps, WriteIops};
        let disk = DeviceNode {
            path: "/dev/sda".to_owned(),
            kind: LinuxDeviceType::B,
            major: 8,
            minor: 1,
            file_mode: 0o660,
            uid: 0,
            gid: 6,
        };
        let kinds = [Weight, ReadBps, ReadBps, WriteBps, ReadIops, WriteIops];
        let limits = kinds.into_iter().zip(10..).map(|(kind, value)| {
            let path = disk.path.clone();
            (IoLimit { path, kind, value }, disk.clone())
        });
        let document = written(&edited(&HostEdits {
            io_limits: limits.collect(),
            ..HostEdits::default()
        }));
        let rate = |rate: u64| json!({ "major": 8, "minor": 1, "rate": rate });
        let expected = json!({
            "weightDevice": [{ "major": 8, "minor": 1, "weight": 10 }],
            "throttleReadBpsDevice": [rate(11), rate(12)],
            "throttleWriteBpsDevice": [rate(13)],
            "throttleReadIOPSDevice": [rate(14)],
            "throttleWriteIOPSDevice": [rate(15)],
        });
        assert_eq!(document["linux"]["resources"]["blockIO"], expected);
    }

    #[test]
    fn the_hooks_of_a_cdi_device_keep_their_stages_and_fields() {
        let hook = json!({ "path": "/bin/hook", "args": ["a"], "env": ["A=1"], "timeout": 5 });
        let stages = "prestart createRuntime createContainer startContainer poststart poststop";
        for stage in stages.split(' ') {
            let mut wanted = hook.clone();
            wanted["hookName"] = json!(stage);
            let document = written(&edited(&HostEdits {
                cdi: vec![serde_json::from_value(json!({ "hooks": [wanted] })).unwrap()],
                ..HostEdits::default()
            }));
            assert_eq!(document["hooks"], json!({ stage: [hook] }));
        }
    }
}
