//! The namespaces, devices and security options of a request.

use swarm_model::{
    standalone::{
        Definition,
        runtime::{CgroupLimits, Device, DeviceRule, Namespace, RuntimeOptions, Shm},
    },
    types::SeccompMode,
};

use super::{ContainerCreate, DeviceMapping, DeviceRequest, HostConfig, mounts, require};
use crate::{HttpError, json::unsupported_fields::SELINUX};

/// A GPU's CDI specification provides all of these.
const GPU_CAPABILITIES: [&str; 9] = [
    "gpu", "nvidia", "amd", "compute", "compat32", "graphics", "utility", "video", "display",
];
const MAX_GPUS: i64 = 1024;

pub(super) fn options(
    request: &ContainerCreate,
    limits: CgroupLimits,
) -> Result<RuntimeOptions, HttpError> {
    let host = &request.host_config;
    require(
        !host.annotations.contains_key(""),
        || "invalid Annotations: the empty string is not permitted as an annotation key",
    )?;
    let shm_bytes = u64::try_from(host.shm_size);
    let mut options = RuntimeOptions {
        stdin_once: request.stdin_once,
        console_size: Some(host.console_size).filter(|size| !size.contains(&0)),
        domain_name: request.domainname.clone(),
        no_entrypoint: request
            .entrypoint
            .as_ref()
            .is_some_and(|words| words.0.is_empty()),
        shell: request.shell.0.clone(),
        volumes: mounts::volumes(request.volumes.keys())?,
        volume_driver: host.volume_driver.clone().into(),
        tmpfs: mounts::tmpfs(host)?,
        shm_bytes: shm_bytes.map_err(|_| HttpError::invalid("SHM size can not be less than 0"))?,
        cgroup_parent: match host.cgroup_parent.as_str() {
            "" => String::new(),
            parent => mounts::clean(parent),
        },
        limits,
        privileged: host.privileged,
        masked_paths: host.masked_paths.clone(),
        read_only_paths: host.readonly_paths.clone(),
        runtime: host.runtime.clone(),
        annotations: host.annotations.clone(),
        ..RuntimeOptions::default()
    };
    read_namespaces(request, &mut options)?;
    read_devices(host, &mut options)?;
    Ok(options)
}

fn read_namespaces(
    request: &ContainerCreate,
    options: &mut RuntimeOptions,
) -> Result<(), HttpError> {
    let host = &request.host_config;
    let invalid =
        |kind: &str, mode: &str| HttpError::invalid(format!("invalid {kind} mode: {mode}"));
    let namespace = |kind, mode: &str| match (mode, mode.strip_prefix("container:")) {
        ("", _) => Ok(Namespace::Private),
        ("host", _) => Ok(Namespace::Host),
        (_, Some(name)) if !name.is_empty() => Ok(Namespace::Container(name.to_owned())),
        _ => Err(invalid(kind, mode)),
    };
    options.pid = namespace("PID", &host.pid_mode)?;
    match host.ipc_mode.as_str() {
        "private" => {}
        "shareable" => options.shm = Shm::Shareable,
        "none" => options.shm = Shm::None,
        mode => options.ipc = namespace("IPC", mode)?,
    }
    options.host_uts = match host.uts_mode.as_str() {
        "" => false,
        "host" => true,
        mode => return Err(invalid("UTS", mode)),
    };
    options.cgroup_namespace = match host.cgroupns_mode.as_str() {
        "" => None,
        "private" => Some(true),
        "host" => Some(false),
        mode => return Err(invalid("cgroup namespace", mode)),
    };
    let has_name = !request.hostname.is_empty() || !request.domainname.is_empty();
    require(
        !options.host_uts || !has_name,
        || "conflicting options: hostname and the UTS mode",
    )
}

fn read_devices(host: &HostConfig, options: &mut RuntimeOptions) -> Result<(), HttpError> {
    for mapping in &host.devices {
        let source = &mapping.path_on_host;
        // Clients without CDI support send such a name as a path.
        if !source.starts_with('/') && source.contains('=') {
            options.cdi_devices.push(source.clone());
        } else {
            options.devices.push(device(mapping)?);
        }
    }
    for text in &host.device_cgroup_rules {
        let invalid = || HttpError::invalid(format!("invalid device cgroup rule format: '{text}'"));
        options
            .device_rules
            .push(device_rule(text).ok_or_else(invalid)?);
    }
    for request in &host.device_requests {
        options.cdi_devices.extend(cdi_devices(request)?);
    }
    Ok(())
}

fn is_access(text: &str) -> bool {
    (1..=3).contains(&text.len()) && text.chars().all(|letter| "rwm".contains(letter))
}

fn device(mapping: &DeviceMapping) -> Result<Device, HttpError> {
    let or = |text: &str, default: &str| if text.is_empty() { default } else { text }.to_owned();
    let source = &mapping.path_on_host;
    let target = or(&mapping.path_in_container, source);
    let access = or(&mapping.cgroup_permissions, "rwm");
    for path in [source, &target] {
        require(path.starts_with('/'), || {
            format!("invalid device {path:?}: not an absolute path")
        })?;
    }
    require(is_access(&access), || {
        format!("invalid device mode: {access}")
    })?;
    Ok(Device {
        source: source.clone(),
        target: mounts::clean(&target),
        access,
    })
}

impl From<Device> for DeviceMapping {
    fn from(device: Device) -> Self {
        Self {
            path_on_host: device.source,
            path_in_container: device.target,
            cgroup_permissions: device.access,
        }
    }
}

/// Reads `c 7:* rwm`.
fn device_rule(text: &str) -> Option<DeviceRule> {
    let [kind @ ("a" | "b" | "c"), numbers, access] = text.split(' ').collect::<Vec<_>>()[..]
    else {
        return None;
    };
    let (major, minor) = numbers.split_once(':')?;
    let number = |text: &str| (text != "*").then(|| text.parse()).transpose().ok();
    is_access(access).then_some(DeviceRule {
        kind: kind.chars().next()?,
        major: number(major)?,
        minor: number(minor)?,
        access: access.to_owned(),
    })
}

/// GPUs are the CDI devices that their vendors' tools generate: `nvidia.com/gpu=0`.
fn cdi_devices(request: &DeviceRequest) -> Result<Vec<String>, HttpError> {
    let is_gpu = |set: &Vec<String>| set.iter().all(|it| GPU_CAPABILITIES.contains(&it.as_str()));
    let wants_gpu = request.capabilities.iter().any(is_gpu);
    let vendor = match request.driver.as_str() {
        "cdi" => return Ok(request.device_ids.clone()),
        "" if wants_gpu => "nvidia",
        vendor @ ("nvidia" | "amd") if wants_gpu || request.capabilities.is_empty() => vendor,
        driver => {
            return Err(HttpError::invalid(format!(
                "could not select device driver {driver:?} with capabilities: {:?}; the drivers are cdi, nvidia and amd",
                request.capabilities
            )));
        }
    };
    require(
        request.count == 0 || request.device_ids.is_empty(),
        || "cannot set both Count and DeviceIDs on device request",
    )?;
    let names = match request.count {
        0 => request.device_ids.clone(),
        ..0 => vec!["all".to_owned()],
        count @ 1..=MAX_GPUS => (0..count).map(|index| index.to_string()).collect(),
        count => return Err(HttpError::invalid_value("Count", &count.to_string())),
    };
    let qualified = |name: String| {
        if name.contains('=') {
            name
        } else {
            format!("{vendor}.com/gpu={name}")
        }
    };
    Ok(names.into_iter().map(qualified).collect())
}

/// Reads `SecurityOpt`. Docker replies to an invalid option with status 500.
pub(super) fn read_security_options(
    options: &[String],
    definition: &mut Definition,
    warnings: &mut Vec<String>,
) -> Result<(), HttpError> {
    let (privileges, runtime) = (&mut definition.spec.privileges, &mut definition.runtime);
    for option in options {
        let invalid = || HttpError::new(500, format!("invalid --security-opt: {option:?}"));
        let pair = option.split_once('=').or_else(|| option.split_once(':'));
        let switch =
            || swarm_go::value::boolean(pair.map_or("true", |it| it.1)).ok_or_else(invalid);
        match pair.unwrap_or((option, "")) {
            ("no-new-privileges", _) => privileges.no_new_privileges = switch()?,
            ("writable-cgroups", _) => runtime.writable_cgroups = switch()?,
            ("label", "disable") | ("disable", "") => privileges.selinux_disabled = true,
            (_, "") => return Err(invalid()),
            ("label", part) => {
                let label = &mut privileges.selinux_label;
                let (own, value) = match part.split_once(':') {
                    Some(("user", value)) => (&mut label.user, value),
                    Some(("role", value)) => (&mut label.role, value),
                    Some(("level", value)) => (&mut label.level, value),
                    // Without SELinux, Docker does not look at the part's name.
                    other => (&mut label.kind, other.map_or(part, |(_, value)| value)),
                };
                value.clone_into(own);
                warnings.push(format!(
                    "HostConfig.SecurityOpt {option:?} has no effect: {SELINUX}"
                ));
            }
            ("apparmor", "unconfined") => privileges.apparmor_disabled = true,
            ("apparmor", "docker-default") => runtime.apparmor_profile.clear(),
            ("apparmor", profile) => profile.clone_into(&mut runtime.apparmor_profile),
            ("seccomp", "unconfined") => privileges.seccomp = SeccompMode::Unconfined,
            ("seccomp", "builtin") => privileges.seccomp = SeccompMode::Default,
            ("seccomp", profile) => {
                privileges.seccomp = SeccompMode::Custom;
                privileges.seccomp_profile = profile.as_bytes().to_vec().into();
            }
            _ => return Err(invalid()),
        }
    }
    Ok(())
}
