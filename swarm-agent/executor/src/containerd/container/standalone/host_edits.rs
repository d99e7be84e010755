//! Looks up what may have changed since a standalone container was created or last started, and
//! puts it into the runtime specification: its user's groups, devices, and the namespaces and name
//! files of other containers.

use std::path::{Path, PathBuf};

use containerd_client::types::v1::Status as TaskStatus;
use oci_spec::runtime::{LinuxNamespaceType, Mount, Spec};
use swarm_executor_base::sys::blocking::blocking;
use swarm_model::standalone::runtime::{Namespace, RuntimeOptions, Shm};

use super::BASE_SPEC;
use crate::Error;
use crate::containerd::Engine;
use crate::containerd::container::record::{Record, runtime_spec};
use crate::containerd::container::rootfs::Mounted;
use crate::host::cdi;
use crate::host::devices::{self, DeviceNode};
use crate::oci::host_edits::HostEdits;
use crate::oci::standalone::shm_bytes;
use crate::oci::user::{self, ResolvedUser};
use crate::oci::{self, process};
use crate::spec::ContainerId;

const HOST_SHM: &str = "/dev/shm";

impl Engine {
    /// The caller holds the container's lock.
    pub(crate) async fn apply_host_edits(
        &self,
        id: &ContainerId,
        record: &Record,
        options: &RuntimeOptions,
    ) -> Result<(), Error> {
        let mut stored = self.containers.stored(id).await?;
        let mut spec = stored.spec.take().unwrap_or_default();
        let base = stored.extensions.entry(BASE_SPEC.to_owned());
        let mut document = oci::decode(&base.or_insert_with(|| spec.clone()).value)?;
        let history = self.containers.directory(id).history();
        if history.started_at.is_some()
            && let Some(first) = document.process_mut()
        {
            first.set_user(process::user(&self.find_user(id, record).await?));
        }
        let mut edits = blocking(|| self.find_devices(options, &document))?;
        self.find_namespaces(id, options, &mut edits).await?;
        edits.name_files = self.find_name_files(id).await?;
        edits.link_env.clone_from(&options.link_env);
        edits.apply(&mut document)?;
        // Most containers have no edits, and containerd syncs each update to disk.
        if document == oci::decode(&spec.value)? {
            return Ok(());
        }
        spec.value = oci::encode(&document)?;
        stored.spec = Some(spec);
        self.replace_spec(id, stored).await
    }

    /// The user by the account files as an earlier run has left them.
    async fn find_user(&self, id: &ContainerId, record: &Record) -> Result<ResolvedUser, Error> {
        let mut spec = record.setup.spec.clone();
        record.effective.apply(&mut spec);
        let snapshot = self.containers.snapshot_mounts(id).await?;
        let accounts = blocking(|| {
            self.secrets.ensure(id)?;
            let mounted = Mounted::new(&snapshot, &self.secrets.image_mount(id))?;
            mounted.root()?.accounts()
        })?;
        Ok(user::resolve(&accounts, &spec.user, &spec.groups)?)
    }

    fn find_devices(&self, options: &RuntimeOptions, document: &Spec) -> Result<HostEdits, Error> {
        let mut edits = HostEdits {
            cdi: cdi::edits(&self.config.cdi_spec_dirs, &options.cdi_devices)?,
            ..HostEdits::default()
        };
        // A privileged container has one rule that allows everything.
        let rule = |access: &str| if options.privileged { "" } else { access }.to_owned();
        let mut nodes = Vec::new();
        if options.privileged {
            nodes.extend(devices::all().into_iter().map(|node| (node, String::new())));
        }
        for device in &options.devices {
            let found = devices::of_user(device)?.into_iter();
            nodes.extend(found.map(|node| (node, rule(&device.access))));
        }
        let owner = oci::owner(document).unwrap_or_default();
        for node in edits.cdi.iter().flat_map(|edits| &edits.device_nodes) {
            nodes.push((node.resolve(owner)?, rule(node.access())));
        }
        edits.devices = nodes;
        for limit in &options.limits.io_devices {
            let device = DeviceNode::find(&limit.path, &limit.path);
            let device = device.map_err(Error::file("limit the block I/O of", &limit.path))?;
            edits.io_limits.push((limit.clone(), device));
        }
        Ok(edits)
    }

    async fn find_namespaces(
        &self,
        id: &ContainerId,
        options: &RuntimeOptions,
        edits: &mut HostEdits,
    ) -> Result<(), Error> {
        for (kind, namespace) in [
            (LinuxNamespaceType::Pid, &options.pid),
            (LinuxNamespaceType::Ipc, &options.ipc),
        ] {
            if let Namespace::Container(other) = namespace {
                edits
                    .namespaces
                    .push((kind, self.running_pid(other, kind).await?));
            }
        }
        edits.shm = match &options.ipc {
            Namespace::Host => Some(HOST_SHM.into()),
            Namespace::Container(other) => Some(self.shared_shm(other).await?),
            Namespace::Private if options.shm == Shm::Shareable => {
                self.secrets.mount_shm(id, shm_bytes(options))?;
                Some(self.secrets.shm(id))
            }
            Namespace::Private => None,
        };
        Ok(())
    }

    /// What the owner of a shared network namespace has mounted, which may be a user's file.
    async fn find_name_files(&self, id: &ContainerId) -> Result<Vec<(PathBuf, Mount)>, Error> {
        let directory = self.containers.directory(id);
        let Some(owner) = directory.name_files_owner() else {
            return Ok(Vec::new());
        };
        let document = runtime_spec(&self.containers.stored(&owner).await?)?;
        let mounts = document.mounts().as_deref().unwrap_or_default();
        let of_owner = self.containers.directory(&owner).name_files();
        let targets = ["/etc/hostname", "/etc/hosts", "/etc/resolv.conf"];
        let files = directory.name_files().into_iter().zip(of_owner);
        let shared = files.zip(targets).filter_map(|((own, generated), target)| {
            let mut mount = mounts
                .iter()
                .find(|it| it.destination() == Path::new(target))?
                .clone();
            // The owner's read-only root does not bind others, but a user's `:ro` does.
            if mount.source().as_ref() == Some(&generated) {
                mount = oci::mounts::bind(&generated, target, &["rbind", "rprivate"]);
            }
            Some((own, mount))
        });
        Ok(shared.collect())
    }

    /// The first process of a container that runs or is paused.
    pub(crate) async fn live_pid(&self, id: &ContainerId) -> Result<Option<u32>, Error> {
        let task = self.containers.task(id).await?;
        let task =
            task.filter(|it| matches!(it.status(), TaskStatus::Running | TaskStatus::Paused));
        Ok(task.map(|task| task.pid))
    }

    /// The first process of the container whose namespace of this kind is to be joined.
    async fn running_pid(&self, other: &str, kind: LinuxNamespaceType) -> Result<u32, Error> {
        let pid = self.live_pid(&ContainerId::new(other)?).await?;
        pid.ok_or_else(|| {
            let kind = kind.to_string().to_uppercase();
            Error::invalid_setting(format!(
                "failed to join {kind} namespace: container {other} is not running"
            ))
        })
    }

    /// Where the `/dev/shm` of a running container is on the host.
    async fn shared_shm(&self, other: &str) -> Result<PathBuf, Error> {
        let id = ContainerId::new(other)?;
        let options = self
            .containers
            .record(&id)
            .await?
            .setup
            .standalone
            .unwrap_or_default();
        match (options.ipc, options.shm) {
            (Namespace::Host, _) => Ok(HOST_SHM.into()),
            (Namespace::Private, Shm::Shareable) => Ok(self.secrets.shm(&id)),
            _ => Err(Error::invalid_setting(format!(
                "failed to join IPC namespace: container {other}: non-shareable IPC (hint: use IpcMode:shareable for the donor container)"
            ))),
        }
    }
}
