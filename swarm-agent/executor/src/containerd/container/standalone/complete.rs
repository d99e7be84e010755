//! Completes the setup of a new container with what the node decides: the names of anonymous volumes,
//! and for a standalone one the limits that the kernel has, the runtime and the hostname.

use std::collections::BTreeSet;
use std::path::Path;

use swarm_agent_images::image::ImageDefaults;
use swarm_executor_base::sys::blocking::blocking;
use swarm_executor_base::sys::random::random_hex;
use swarm_model::standalone::ANONYMOUS_VOLUME_LABEL;
use swarm_model::standalone::runtime::{CgroupLimits, RuntimeOptions};
use swarm_model::types::{ContainerSpec, Mount, MountKind, ResourceRequirements, VolumeMount};

use crate::Error;
use crate::containerd::{Engine, runtime};
use crate::host::cgroups::CgroupSupport;
use crate::oci::mounts::normalise;
use crate::spec::{ContainerId, ContainerSetup};
use crate::task_volumes;

/// What the creation has to know of the completion.
#[derive(Debug)]
pub(crate) struct Completed {
    /// The names that were generated.
    pub(crate) volumes: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

impl Engine {
    pub(crate) fn complete_setup(
        &self,
        id: &ContainerId,
        setup: &mut ContainerSetup,
        image: &mut ImageDefaults,
    ) -> Result<Completed, Error> {
        let Some(options) = &mut setup.standalone else {
            return Ok(Completed {
                volumes: task_volumes::complete(id, &mut setup.spec, &image.volumes),
                warnings: Vec::new(),
            });
        };
        let name = &options.runtime;
        if !name.is_empty() && !runtime::is_selectable(name, &self.config) {
            let reason = format!("unknown or invalid runtime name: {name}");
            return Err(Error::invalid_setting(reason));
        }
        let mut warnings = self.fit_limits(&setup.resources, &mut options.limits)?;
        if !options.apparmor_profile.is_empty() && self.apparmor.profile(false).is_empty() {
            let profile = std::mem::take(&mut options.apparmor_profile);
            warnings.push(format!(
                "AppArmor is not enabled on this node. The profile {profile} is discarded."
            ));
        }
        if setup.spec.hostname.is_empty() && (options.host_uts || setup.host_network) {
            let hostname = nix::unistd::gethostname().unwrap_or_default();
            setup.spec.hostname = hostname.to_string_lossy().into_owned();
        }
        if options.no_entrypoint {
            image.entrypoint.clear();
        }
        // Unlike a task, a container with the entrypoint `[""]` loses the image's CMD too.
        if setup.spec.command == [""] {
            image.cmd.clear();
        }
        if !options.shell.is_empty() {
            image.shell.clone_from(&options.shell);
        }
        image.volumes.extend_from_slice(&options.volumes);
        let volumes = name_volumes(&mut setup.spec, options, &image.volumes)?;
        Ok(Completed { volumes, warnings })
    }

    pub(super) fn fit_limits(
        &self,
        wanted: &ResourceRequirements,
        limits: &mut CgroupLimits,
    ) -> Result<Vec<String>, Error> {
        CgroupSupport::read(Path::new("/")).fit(&self.host, wanted, limits)
    }

    /// Removes the anonymous volumes of a container whose creation has failed.
    pub(crate) fn remove_new_volumes(&self, names: &[String]) {
        for name in names {
            match blocking(|| self.volumes.remove(name, Vec::new())) {
                Ok(()) | Err(Error::NoSuchVolume { .. }) => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot remove an anonymous volume; it stays until `docker volume prune`");
                }
            }
        }
    }
}

/// Adds a volume at each `declared` path where nothing is mounted, and names every anonymous one,
/// because it may outlive the container. Returns the names.
fn name_volumes(
    spec: &mut ContainerSpec,
    options: &RuntimeOptions,
    declared: &[String],
) -> Result<Vec<String>, Error> {
    let targets = spec.mounts.iter().map(|mount| &mount.target);
    let mut taken: BTreeSet<_> = targets
        .chain(options.tmpfs.keys())
        .map(|it| normalise(it))
        .collect();
    for target in declared.iter().map(|path| normalise(path)) {
        if taken.insert(target.clone()) {
            spec.mounts.push(Mount {
                target,
                read_only: false,
                kind: MountKind::Volume(VolumeMount {
                    driver: options.volume_driver.clone(),
                    ..VolumeMount::default()
                }),
            });
        }
    }
    let mut names = Vec::new();
    for mount in &mut spec.mounts {
        if let MountKind::Volume(volume) = &mut mount.kind
            && volume.source.is_empty()
        {
            volume.source = [random_hex()?, random_hex()?].concat();
            volume
                .labels
                .insert(ANONYMOUS_VOLUME_LABEL.to_owned(), String::new());
            names.push(volume.source.clone());
        }
    }
    Ok(names)
}
