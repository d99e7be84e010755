//! `docker update`: new limits for the cgroup of a running container, and for its later starts.

use containerd_client::services::v1::UpdateTaskRequest;
use containerd_client::types::v1::Status as TaskStatus;
use oci_spec::runtime::LinuxResources;
use prost_types::Any;
use swarm_model::standalone::runtime::RuntimeOptions;
use swarm_model::types::ResourceRequirements;

use super::BASE_SPEC;
use crate::Error;
use crate::container_dir::write_file;
use crate::containerd::Engine;
use crate::containerd::container::record::Record;
use crate::oci;
use crate::oci::standalone::{limits, set_limits};
use crate::spec::ContainerId;

const RESOURCES_TYPE: &str = "types.containerd.io/opencontainers/runtime-spec/1/LinuxResources";

impl Engine {
    pub(crate) async fn update(
        &self,
        id: &ContainerId,
        resources: &ResourceRequirements,
        options: &RuntimeOptions,
    ) -> Result<(), Error> {
        let _updating = self.containers.lock(id).await;
        let old = self.containers.record(id).await?;
        let mut record = old.clone();
        let Some(own) = &mut record.setup.standalone else {
            let reason = format!("container {id} belongs to a task: update its service");
            return Err(Error::invalid_setting(reason));
        };
        let before = limits(&old.setup.resources, &own.limits, &self.host);
        own.link_env.clone_from(&options.link_env);
        own.limits.clone_from(&options.limits);
        let warnings = self.fit_limits(resources, &mut own.limits)?;
        let after = limits(resources, &own.limits, &self.host);
        record.setup.resources.clone_from(resources);
        if after != before
            && let Err(error) = self.update_task(id, &after).await
        {
            // The runtime may have set some of the limits.
            drop(self.update_task(id, &before).await);
            return Err(error);
        }
        if record != old {
            self.store_update(id, &record, &after).await?;
        }
        let directory = self.containers.directory(id);
        write_file(&directory.warnings(), warnings.join("\n").as_bytes())
    }

    async fn store_update(
        &self,
        id: &ContainerId,
        record: &Record,
        limits: &LinuxResources,
    ) -> Result<(), Error> {
        let mut stored = self.containers.stored(id).await?;
        let base = stored.extensions.get_mut(BASE_SPEC);
        for spec in stored.spec.iter_mut().chain(base) {
            let mut document = oci::decode(&spec.value)?;
            set_limits(&mut document, limits);
            spec.value = oci::encode(&document)?;
        }
        stored.extensions.extend(record.to_extensions()?);
        self.replace_spec(id, stored).await
    }

    /// Succeeds as well if the container does not run, or exits meanwhile.
    async fn update_task(&self, id: &ContainerId, limits: &LinuxResources) -> Result<(), Error> {
        let request = self.api.request(UpdateTaskRequest {
            container_id: id.to_string(),
            resources: Some(Any {
                type_url: RESOURCES_TYPE.to_owned(),
                value: oci::encode(limits)?,
            }),
            ..UpdateTaskRequest::default()
        });
        let Err(status) = self.api.tasks().update(request).await else {
            return Ok(());
        };
        match self.containers.task(id).await? {
            Some(task) if task.status() != TaskStatus::Stopped => {
                Err(self.api.failed("update task")(status))
            }
            Some(_) | None => Ok(()),
        }
    }
}
