//! Makes a container: directory, snapshot, files, volumes, runtime specification, containerd's
//! object. What fails in between leaves nothing but named volumes, and those only when they are
//! complete; Docker keeps them as well.

use std::fs::File;
use std::path::{Path, PathBuf};

use containerd_client::services::v1::snapshots::PrepareSnapshotRequest;
use containerd_client::services::v1::{Container as Stored, CreateContainerRequest};
use containerd_client::types;
use oci_spec::runtime::Spec;
use prost_types::Any;
use swarm_agent_logs::collector::plugin as log_plugin;
use swarm_agent_logs::forward::check_logger;
use swarm_agent_volumes::copy::copy_tree;
use swarm_agent_volumes::{VolumeStore, check_options};
use swarm_executor_base::sys::time;
use swarm_model::health_check::HealthPlan;
use swarm_model::logs::driver::with_default;
use swarm_model::standalone::runtime::RuntimeOptions;
use swarm_model::types::{Mount, MountKind, Ulimit, VolumeDriver, VolumeMount};
use tonic::Code;

use super::record::{Record, visible_labels};
use super::rootfs::{Mounted, Root, init_files};
use super::unfinished::Unfinished;
use super::volumes::fill::{COPY, fill};
use super::volumes::host_mounts::check_binds;
use crate::Error;
use crate::container_dir::{ContainerDir, write_file};
use crate::containerd::image::content::KEEPS_IMAGE;
use crate::containerd::image::store::LocalImage;
use crate::containerd::publisher::Publisher;
use crate::containerd::runtime::stored_runtime;
use crate::containerd::{Engine, joined};
use crate::executor::{EffectiveConfig, Event, Isolation};
use crate::host::HostFeatures;
use crate::host::cgroup_tree::cgroups_path;
use crate::oci::mounts::{normalise, of_user, tmpfs, validate};
use crate::oci::{self, Prepared, secret_env, user};
use crate::secrets_tmpfs::SecretsTmpfs;
use crate::spec::{ContainerId, ContainerSetup, stop_signal};

pub(crate) const SPEC_TYPE: &str = "types.containerd.io/opencontainers/runtime-spec/1/Spec";

/// The label that keeps a container's snapshot from containerd's garbage collection.
pub(crate) const GC_ROOT: &str = "containerd.io/gc.root";

impl Engine {
    pub(crate) async fn create(
        &self,
        id: &ContainerId,
        mut setup: ContainerSetup,
    ) -> Result<(), Error> {
        setup.log_driver = with_default(setup.log_driver.take(), self.config.log_driver.as_ref());
        let mut image = self.images.runnable_image(&setup.spec.image).await?;
        log_plugin::check(&self.config.plugins, setup.log_driver.as_ref()).await?;
        let completed = self.complete_setup(id, &mut setup, &mut image.defaults)?;
        check_binds(&setup.spec).await?;
        let snapshotter = &self.config.snapshotter;
        let removing = self.containers.lock(id).await;
        self.finish_removal(id, snapshotter).await?;
        drop(removing);
        let of_plugins = self
            .mounts
            .create_plugin_volumes(id, &mut setup.spec, &completed);
        let of_plugins = of_plugins.await?;
        let _creating = self.containers.lock(id).await;
        let mounted = self.mounts.mounted_volumes(&setup.spec)?;
        let _mounting = self.mounts.lock_volumes(&mounted).await;
        // What cannot be changed now is tried again, and reported, at the start.
        self.mounts.update_volumes(id, &setup.spec).await?;
        let directory = self.new_directory(id).await?;
        let rootfs = match self.prepare_snapshot(id, &image).await {
            Ok(rootfs) => rootfs,
            Err(error) => {
                if !self.remove_later(id, snapshotter, &error) {
                    directory.remove()?;
                }
                return Err(error);
            }
        };
        let creation = self.creation(id, setup, image, directory, completed.warnings);
        let prepared = joined(tokio::task::spawn_blocking(move || {
            let scratch = creation.directory.scratch();
            let (document, record) = creation.prepare(&rootfs)?;
            init_files::add(&rootfs, &scratch, record.created_at)?;
            Ok((document, record))
        }));
        let made = match prepared.await {
            Ok((document, record)) => self.create_object(id, &document, &record).await,
            Err(error) => Err(error),
        };
        if let Err(error) = &made {
            self.remove_new_volumes(&completed.volumes);
            if !self.remove_later(id, snapshotter, error) {
                self.remove_files(id, snapshotter).await?;
            }
        } else {
            of_plugins.keep();
            self.containers.directory(id).mark_lasting();
            self.events.publish(Event::Created { id: id.clone() });
        }
        made
    }

    /// Notes a container for removal if this error leaves open what containerd has of it.
    pub(super) fn remove_later(&self, id: &ContainerId, snapshotter: &str, error: &Error) -> bool {
        let snapshotter = snapshotter.to_owned();
        self.finish_later(id, Unfinished::Removal { snapshotter }, error)
    }

    fn creation(
        &self,
        id: &ContainerId,
        setup: ContainerSetup,
        image: LocalImage,
        directory: ContainerDir,
        warnings: Vec<String>,
    ) -> Creation {
        let options = setup.runtime_options().unwrap_or_default();
        Creation {
            id: id.clone(),
            isolation: self.isolation(&options, setup.spec.privileges.apparmor_disabled),
            warnings,
            setup,
            image,
            directory,
            volumes: self.volumes.clone(),
            events: self.events.clone(),
            secrets: self.secrets.clone(),
            cgroups_path: match options.cgroup_parent.as_str() {
                "" => self.cgroups_path(id),
                parent => cgroups_path(&normalise(parent), id, self.host.systemd_cgroups),
            },
            init_binary: self.init_binary.clone(),
            own_init: oci::init::path(&self.config.state_dir),
            host: self.host.clone(),
            default_ulimits: self.default_ulimits.clone(),
        }
    }

    /// The container's own choices, and the node's where it has made none.
    fn isolation(&self, options: &RuntimeOptions, apparmor_disabled: bool) -> Isolation {
        let or = |own: &str, default: &str| if own.is_empty() { default } else { own }.to_owned();
        let of_node = self
            .apparmor
            .profile(apparmor_disabled || options.privileged);
        Isolation {
            runtime: or(&options.runtime, &self.config.runtime),
            apparmor_profile: or(&options.apparmor_profile, of_node),
            cgroup_namespace: options.cgroup_namespace.unwrap_or(self.host.cgroup_v2),
        }
    }

    /// The container's directory. A directory without a container is what an interrupted creation
    /// left.
    async fn new_directory(&self, id: &ContainerId) -> Result<ContainerDir, Error> {
        // A creation that ran beside this one may have failed since.
        self.finish_removal(id, &self.config.snapshotter).await?;
        let created = self.containers.directories().create(id);
        if !matches!(created, Err(Error::ContainerExists { .. })) {
            return created;
        }
        match self.containers.stored(id).await {
            Ok(_) => created,
            Err(Error::NoSuchContainer { .. }) => {
                self.remove_files(id, &self.config.snapshotter).await?;
                self.containers.directories().create(id)
            }
            Err(error) => Err(error),
        }
    }

    /// Everything of a container that is not containerd's object. The directory goes last, because
    /// it tells that there is something to remove.
    pub(crate) async fn remove_files(
        &self,
        id: &ContainerId,
        snapshotter: &str,
    ) -> Result<(), Error> {
        let directory = self.containers.directory(id);
        directory.mark_transient();
        let removed = self.images.remove_snapshot(snapshotter, id.as_str()).await;
        removed.inspect_err(|error| {
            self.remove_later(id, snapshotter, error);
        })?;
        self.mounts.remove_tmpfs(id).await?;
        self.streams.remove(id)?;
        // The container decided how much there is to remove.
        joined(tokio::task::spawn_blocking(move || directory.remove())).await
    }

    async fn prepare_snapshot(
        &self,
        id: &ContainerId,
        image: &LocalImage,
    ) -> Result<Vec<types::Mount>, Error> {
        let request = PrepareSnapshotRequest {
            snapshotter: self.config.snapshotter.clone(),
            key: id.to_string(),
            parent: image.top_snapshot.clone(),
            labels: [
                // Nothing refers to it until the container object exists.
                (GC_ROOT.to_owned(), time::rfc3339(time::now())),
                // A commit needs the image's blobs, also after the image was removed.
                (
                    KEEPS_IMAGE.to_owned(),
                    image.selected.blobs.manifest.digest.clone(),
                ),
            ]
            .into(),
        };
        let prepared = self
            .api
            .snapshots()
            .prepare(self.api.request(request))
            .await;
        let response = prepared.map_err(|status| {
            if status.code() == Code::AlreadyExists {
                Error::ContainerExists { id: id.clone() }
            } else {
                self.api.failed("prepare snapshot")(status)
            }
        })?;
        Ok(response.into_inner().mounts)
    }

    async fn create_object(
        &self,
        id: &ContainerId,
        document: &Spec,
        record: &Record,
    ) -> Result<(), Error> {
        let runtime = self.config.runtime_named(&record.isolation.runtime);
        let object = Stored {
            id: id.to_string(),
            labels: visible_labels(&record.setup.spec.labels),
            image: record.setup.spec.image.clone(),
            runtime: Some(stored_runtime(runtime, &record.cgroups_path)),
            spec: Some(Any {
                type_url: SPEC_TYPE.to_owned(),
                value: oci::encode(document)?,
            }),
            snapshotter: self.config.snapshotter.clone(),
            snapshot_key: id.to_string(),
            extensions: record.to_extensions()?,
            ..Stored::default()
        };
        let request = CreateContainerRequest {
            container: Some(object),
        };
        let create = async {
            self.api
                .containers()
                .create(self.api.request(request))
                .await
        };
        match self.containers.change_record(id, create).await {
            Ok(_) => Ok(()),
            Err(status) if status.code() == Code::AlreadyExists => {
                Err(Error::ContainerExists { id: id.clone() })
            }
            Err(status) => Err(self.api.failed("create container")(status)),
        }
    }
}

/// What is to be made, and with what.
struct Creation {
    id: ContainerId,
    setup: ContainerSetup,
    image: LocalImage,
    directory: ContainerDir,
    volumes: VolumeStore,
    events: Publisher,
    secrets: SecretsTmpfs,
    cgroups_path: String,
    init_binary: PathBuf,
    /// The built-in init, also if the operator has named another.
    own_init: PathBuf,
    host: HostFeatures,
    isolation: Isolation,
    /// Settings that this host cannot provide.
    warnings: Vec<String>,
    default_ulimits: Vec<Ulimit>,
}

impl Creation {
    /// Everything that needs files: blocks while it reads and copies. Volumes are made last, when
    /// nothing else can be refused any more.
    fn prepare(mut self, rootfs: &[types::Mount]) -> Result<(Spec, Record), Error> {
        let mounted = Mounted::new(rootfs, &self.directory.scratch())?;
        let root = mounted.root()?;
        let mounts = self.mounts()?;
        let document = self.document(&root, &mounts)?;
        let (spec, defaults) = (&self.setup.spec, &self.image.defaults);
        let command = oci::process::arguments(spec, defaults)?;
        let stop_signal = stop_signal(spec, defaults.stop_signal.as_ref())?;
        let (own, of_image) = (spec.healthcheck.as_ref(), defaults.healthcheck.as_ref());
        let health = HealthPlan::of(own, of_image, &defaults.shell);
        let effective = EffectiveConfig::new(spec, defaults);
        check_logger(self.setup.log_driver.as_ref())?;
        if !self.warnings.is_empty() {
            write_file(
                &self.directory.warnings(),
                self.warnings.join("\n").as_bytes(),
            )?;
        }
        self.directory.note_volumes(&self.setup)?;
        self.make_mounts(&root, &mounts)?;
        // A user who may list containers must not find credentials and secrets.
        self.setup.spec.registry_auth.clear();
        self.setup.files.clear();
        let record = Record {
            version: Record::VERSION,
            setup: self.setup,
            image_id: self.image.image.config_digest,
            command,
            created_at: time::now(),
            stop_signal,
            cgroups_path: self.cgroups_path,
            health,
            effective,
            isolation: self.isolation,
        };
        Ok((document, record))
    }

    /// The runtime specification. Variables with secrets become one more of the setup's files.
    fn document(&mut self, root: &Root, mounts: &[(Mount, PathBuf)]) -> Result<Spec, Error> {
        let variables = std::mem::take(&mut self.setup.secret_env);
        let file = (!variables.is_empty()).then(|| secret_env::file(&variables));
        self.setup.files.extend(file);
        let prepared = self.resolve(root, mounts)?;
        let mut document = oci::build(&self.id, &self.setup, &self.image.defaults, &prepared)?;
        if let Some(file) = (self.setup.files.last_mut()).filter(|_| !variables.is_empty()) {
            file.uid = prepared.user.uid;
            oci::init::install(&self.own_init)?;
            secret_env::apply(&mut document, &variables, &self.own_init);
        }
        Ok(document)
    }

    /// Looks up what the runtime specification needs of the image and the host.
    fn resolve(&self, root: &Root, mounts: &[(Mount, PathBuf)]) -> Result<Prepared, Error> {
        let spec = &self.setup.spec;
        let user_name = [&spec.user, &self.image.defaults.user]
            .into_iter()
            .find(|name| !name.is_empty());
        let user_name = user_name.map_or("", String::as_str);
        let users = mounts.iter().enumerate();
        let users = users.map(|(number, (mount, data))| match volume_subpath(mount) {
            Some(_) => of_user(mount, &self.secrets.subpath_mount(&self.id, number)),
            None => of_user(mount, data),
        });
        let files = self.secrets.mounts(&self.id, &self.setup.files);
        let memory = self.setup.standalone.iter().flat_map(|it| &it.tmpfs);
        let memory = memory.map(|(target, options)| tmpfs(target, options));
        Ok(Prepared {
            user: user::resolve(&root.accounts()?, user_name, &spec.groups)?,
            mounts: users.chain(files).chain(memory).collect(),
            hostname_file: self.directory.hostname(),
            hosts_file: self.directory.hosts(),
            resolv_conf_file: self.directory.resolv_conf(),
            cgroups_path: self.cgroups_path.clone(),
            host: self.host.clone(),
            apparmor_profile: self.isolation.apparmor_profile.clone(),
            default_ulimits: self.default_ulimits.clone(),
            init_binary: self.init_binary.clone(),
        })
    }

    /// Makes what is mounted: secrets, configs and volumes.
    fn make_mounts(&self, root: &Root, mounts: &[(Mount, PathBuf)]) -> Result<(), Error> {
        if !self.setup.files.is_empty() {
            self.secrets.make(&self.id)?;
            self.secrets.write(&self.id, &self.setup.files)?;
        }
        for (mount, path) in mounts {
            let MountKind::Volume(wanted) = &mount.kind else {
                continue;
            };
            if self.make_volume(mount, wanted, path, root)? == Content::AtStart {
                write_file(&self.directory.unfilled(), b"")?;
            } else if let Some(part) = volume_subpath(mount) {
                Root::open(path)?.subpath(part)?;
            }
        }
        Ok(())
    }

    /// The mounts, each with the place of its data on the host.
    fn mounts(&self) -> Result<Vec<(Mount, PathBuf)>, Error> {
        let mounts = self.setup.spec.mounts.clone();
        let located = mounts.into_iter().enumerate().map(|(index, mount)| {
            validate(&mount)?;
            let source = self.source(&mount, index)?;
            Ok((mount, source))
        });
        located.collect()
    }

    fn source(&self, mount: &Mount, index: usize) -> Result<PathBuf, Error> {
        match &mount.kind {
            MountKind::Bind(bind) => Ok(PathBuf::from(&bind.source)),
            MountKind::Volume(volume) if !volume.driver.is_local() => {
                Ok(self.secrets.device_mount(&self.id, index))
            }
            MountKind::Volume(volume) if !volume.source.is_empty() => {
                self.volumes.data(&volume.source)
            }
            MountKind::Volume(volume) => {
                check_options(&mount.target, &volume.options)?;
                Ok(self.secrets.device_mount(&self.id, index))
            }
            MountKind::Tmpfs(_) => Ok(PathBuf::new()),
        }
    }

    /// An empty volume gets what the image has at its place, as in Docker.
    fn make_volume(
        &self,
        mount: &Mount,
        wanted: &VolumeMount,
        path: &Path,
        root: &Root,
    ) -> Result<Content, Error> {
        let source = (!wanted.no_copy).then(|| root.directory(&mount.target));
        let source = source
            .transpose()
            .map_err(Error::file(COPY, path))?
            .flatten();
        let copy = |data: &Path, source: Option<&File>| {
            let copied = source.map_or(Ok(()), |source| copy_tree(source, &File::open(data)?));
            copied.map_err(Error::file(COPY, path))
        };
        let (name, labels, options) = (&wanted.source, &wanted.labels, &wanted.options);
        if !wanted.driver.is_local() || name.is_empty() {
            return Ok(Content::AtStart);
        }
        let now = time::now();
        let fill_new = |data: &Path| copy(data, source.as_ref().filter(|_| options.is_empty()));
        let volume = self.volumes.ensure(name, labels, options, now, fill_new)?;
        let is_new = volume.created_at == now;
        if is_new {
            let (name, driver) = (name.clone(), VolumeDriver::Local);
            self.events.publish(Event::VolumeCreated { name, driver });
        }
        if volume.needs_mount() {
            return Ok(Content::AtStart);
        }
        fill(&volume, mount, wanted, root).map(|()| Content::Present)
    }
}

/// When the files of a volume can be reached.
#[derive(PartialEq, Eq)]
enum Content {
    Present,
    /// Its device is mounted only then, and need not exist before. The same goes for a plugin's.
    AtStart,
}

/// The subpath of a volume that the container sees, if it is not the whole volume.
fn volume_subpath(mount: &Mount) -> Option<&str> {
    match &mount.kind {
        MountKind::Volume(volume) => Some(volume.subpath.as_str()).filter(|part| !part.is_empty()),
        MountKind::Bind(_) | MountKind::Tmpfs(_) => None,
    }
}
