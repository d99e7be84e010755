//! What a start needs on the host: files, volumes, the AppArmor profile and the logger.

use swarm_agent_logs::collector::{Environment, plugin};
use swarm_agent_logs::forward::Origin;
use swarm_agent_logs::shim::LogShimConfig;
use swarm_disk::Survives;
use swarm_executor_base::sys::{blocking::blocking, time};
use swarm_model::logs::driver::{LogPlan, LogTarget, TagFields};

use super::record::Record;
use super::stdio::Stdio;
use crate::{
    Error,
    container_dir::{ContainerDir, History, write_file},
    containerd::{Engine, runtime::ensure_profile},
    name_files, oci,
    spec::{ContainerId, LogRotation},
};

const NO_LOGS: &str =
    "the log cannot be read: cache-disabled is set, and lines are not read back from a log plugin";

impl Engine {
    /// All of it is made now, because a reboot or a power cut may lie between creation and start.
    pub(super) async fn prepare_start(
        &self,
        id: &ContainerId,
        record: &Record,
        directory: &ContainerDir,
    ) -> Result<Stdio, Error> {
        let setup = &record.setup;
        if directory.history() == History::default() {
            directory.save_history(&History::default(), Survives::Crash)?;
        }
        let hostname = format!("{}\n", oci::hostname(id, &setup.spec));
        write_file(&directory.hostname(), hostname.as_bytes())?;
        for (path, text) in [
            (directory.hosts(), &setup.hosts),
            (directory.resolv_conf(), &setup.resolv_conf),
        ] {
            // A standalone container has what `set_name_files` wrote last.
            if setup.standalone.is_none() || !path.exists() {
                write_file(&path, text.as_bytes())?;
            }
        }
        if setup.spec.init == Some(true) {
            blocking(|| self.install_init())?;
        }
        let config = self.logger(id, record, directory).await?;
        let mut warnings = self.mounts.mount_volumes(id, &setup.spec).await?;
        if config.no_files && config.plugin.as_ref().is_some_and(|it| it.can_read_logs) {
            warnings.push(NO_LOGS.to_owned());
        }
        warnings.extend(self.host.warnings(&setup.resources).map(str::to_owned));
        for warning in &warnings {
            tracing::warn!(container = %setup.name, "{warning}");
        }
        write_file(&directory.warnings(), warnings.join("\n").as_bytes())?;
        if let Some(options) = setup.runtime_options().map(Box::new) {
            self.apply_host_edits(id, record, &options).await?;
        }
        ensure_profile(&self.apparmor, &record.isolation.apparmor_profile)?;
        directory.link_log();
        self.open_stdio(id, &setup.spec, config).await
    }

    async fn logger(
        &self,
        id: &ContainerId,
        record: &Record,
        directory: &ContainerDir,
    ) -> Result<LogShimConfig, Error> {
        let mut config = log_config(id, record, directory, self.config.log)?;
        if let LogTarget::Plugin(name) = &config.target {
            let finding = plugin::Config::new(&self.config.plugins, name, plugin_info(id, record));
            let found = self.wait_for_log_plugin(id, Box::pin(finding)).await?;
            config.plugin = Some(Box::new(found));
        }
        Ok(config)
    }

    pub(crate) async fn set_name_files(
        &self,
        id: &ContainerId,
        hosts: &str,
        resolv_conf: &str,
    ) -> Result<(), Error> {
        let _writing = self.containers.lock(id).await;
        let directory = self.existing_directory(id)?;
        let (hosts_file, resolv_conf_file) = (directory.hosts(), directory.resolv_conf());
        // The history of a run that a reboot has ended has no exit.
        if directory.history().is_running() && self.live_pid(id).await?.is_some() {
            return blocking(|| {
                name_files::update(&hosts_file, hosts, name_files::merge_lines)?;
                name_files::update(&resolv_conf_file, resolv_conf, name_files::keep_whole)
            });
        }
        name_files::replace(&hosts_file, hosts)?;
        name_files::replace(&resolv_conf_file, resolv_conf)
    }

    pub(crate) async fn share_name_files(
        &self,
        id: &ContainerId,
        other: &ContainerId,
    ) -> Result<(), Error> {
        let _writing = self.containers.lock(id).await;
        let owner = self.existing_directory(other)?.name_files_owner();
        (self.existing_directory(id)?).set_name_files_owner(owner.as_ref().unwrap_or(other))
    }

    fn existing_directory(&self, id: &ContainerId) -> Result<ContainerDir, Error> {
        let directory = Some(self.containers.directory(id)).filter(ContainerDir::exists);
        directory.ok_or_else(|| Error::NoSuchContainer { id: id.clone() })
    }
}

/// `default` is the node's rotation.
fn log_config(
    id: &ContainerId,
    record: &Record,
    directory: &ContainerDir,
    default: LogRotation,
) -> Result<LogShimConfig, Error> {
    let setup = &record.setup;
    let plan = LogPlan::of(setup.log_driver.as_ref())?;
    let mut spec = setup.spec.clone();
    record.effective.apply(&mut spec);
    let hostname = nix::unistd::gethostname().unwrap_or_default();
    let fields = TagFields {
        id: id.as_str(),
        name: &setup.name,
        image: &spec.image,
        image_id: &record.image_id,
        command: &record.command.join(" "),
        hostname: &hostname.to_string_lossy(),
        labels: Some(&spec.labels),
    };
    let tag = plan.tag(&fields).unwrap_or_default();
    let mut attributes = plan.attributes(&spec.labels, &spec.env);
    if plan.tag.is_some() {
        attributes.insert("tag".to_owned(), tag.clone());
    }
    Ok(LogShimConfig {
        log: directory.log(),
        rotation: rotation(&plan, setup.log.unwrap_or(default)),
        origin: Origin {
            id: id.to_string(),
            name: setup.name.clone(),
            image: spec.image,
            tag,
            attributes,
            image_id: record.image_id.clone(),
            command: record.command.join(" "),
            created_at: record.created_at,
        },
        compress: plan.compress,
        no_files: plan.no_files,
        buffer_bytes: plan.buffer_bytes,
        blocks: plan.blocks,
        target: plan.target,
        streams: None,
        reads_fifos: false,
        environment: Environment::default(),
        plugin: None,
    })
}

fn plugin_info(id: &ContainerId, record: &Record) -> plugin::Info {
    let setup = &record.setup;
    let mut spec = setup.spec.clone();
    record.effective.apply(&mut spec);
    let mut command = record.command.iter().cloned();
    plugin::Info {
        config: setup.log_driver.clone().unwrap_or_default().options,
        container_id: id.to_string(),
        container_name: format!("/{}", setup.name),
        container_entrypoint: command.next().unwrap_or_default(),
        container_args: command.collect(),
        container_image_id: record.image_id.clone(),
        container_image_name: spec.image,
        container_created: time::rfc3339(record.created_at),
        container_env: spec.env,
        container_labels: spec.labels,
        log_path: String::new(),
        daemon_name: "docker".to_owned(),
    }
}

/// The rotation that the log driver asks for, and the node's where it says nothing.
fn rotation(plan: &LogPlan, default: LogRotation) -> LogRotation {
    LogRotation {
        max_size_bytes: match plan.max_size {
            None => default.max_size_bytes,
            Some(size) => Some(size).filter(|size| *size > 0),
        },
        max_files: plan.max_files.unwrap_or(default.max_files),
    }
}
