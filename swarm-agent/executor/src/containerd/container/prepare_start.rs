//! What a start needs on the host: files, volumes, the AppArmor profile and the logger.

use swarm_core::logs::driver::{LogPlan, TagFields};
use swarm_disk::Survives;

use super::record::Record;
use crate::container_dir::{ContainerDir, History, write_file};
use crate::containerd::Engine;
use crate::logs::forward::Origin;
use crate::logs::shim::{LOG_SHIM_COMMAND, LogShimConfig};
use crate::spec::{ContainerId, LogRotation};
use crate::sys::blocking::blocking;
use crate::{Error, oci};

impl Engine {
    /// All of it is made now, because a reboot or a power cut may lie between creation and start.
    /// Returns the logger's URI.
    pub(super) async fn prepare_start(
        &self,
        id: &ContainerId,
        record: &Record,
        directory: &ContainerDir,
    ) -> Result<String, Error> {
        let setup = &record.setup;
        directory.save_history(&History::default(), Survives::Crash)?;
        let hostname = format!("{}\n", oci::hostname(id, &setup.spec));
        write_file(&directory.hostname(), hostname.as_bytes())?;
        write_file(&directory.hosts(), setup.hosts.as_bytes())?;
        write_file(&directory.resolv_conf(), setup.resolv_conf.as_bytes())?;
        if setup.spec.init == Some(true) {
            blocking(|| self.install_init())?;
        }
        let mut warnings = self.remount_volumes(id, &setup.spec).await?;
        warnings.extend(self.host.warnings(&setup.resources).map(str::to_owned));
        for warning in &warnings {
            tracing::warn!(container = %setup.name, "{warning}");
        }
        write_file(&directory.warnings(), warnings.join("\n").as_bytes())?;
        self.ensure_profile(&record.isolation.apparmor_profile)?;
        self.write_log_config(
            &log_config(id, record, directory, self.config.log)?,
            directory,
        )
    }

    /// The URI of the binary that containerd starts beside the container to write its log.
    fn write_log_config(
        &self,
        config: &LogShimConfig,
        directory: &ContainerDir,
    ) -> Result<String, Error> {
        let path = directory.log_shim_config();
        let json = serde_json::to_vec(config)
            .map_err(|error| Error::file("write", &path)(error.into()))?;
        write_file(&path, &json)?;
        let binary = percent_encode(&self.config.log_shim.to_string_lossy());
        let argument = percent_encode(&path.to_string_lossy());
        Ok(format!("binary://{binary}?{LOG_SHIM_COMMAND}={argument}"))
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
        },
        compress: plan.compress,
        no_files: plan.no_files,
        buffer_bytes: plan.buffer_bytes,
        target: plan.target,
    })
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

/// Encodes every byte that has a meaning in a URI.
fn percent_encode(text: &str) -> String {
    let encode = |byte: u8| {
        if byte.is_ascii_alphanumeric() || b"/._-~".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    text.bytes().map(encode).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_encoded_for_the_logger_uri() {
        assert_eq!(
            percent_encode("/a b/ü?x=1&y#%"),
            "/a%20b/%C3%BC%3Fx%3D1%26y%23%25"
        );
    }
}
