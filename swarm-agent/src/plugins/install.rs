//! Creates, pulls, upgrades and pushes plugins. A new version is complete and synced before
//! anything refers to it.

use std::{io, path::Path};

use futures::TryStreamExt as _;
use serde_json::json;
use swarm_agent_engine_api::{FileStream, PluginTarget};
use swarm_agent_executor::{
    BlobInfo, Error, PullFailure, PullRequest, PullStep, PushStep, RemotePlugin,
};
use swarm_api::{
    HttpError,
    plugin::{PluginChanges, PluginConfig, PluginPrivilege, PluginRootfs},
};
use swarm_executor_base::sys::blocking::blocking;
use tokio::io::AsyncWriteExt as _;

use super::{
    ManagedPlugins, conflict, failed,
    store::{Draft, Record, Stored},
};

impl ManagedPlugins {
    /// Returns the identifier of the new plugin.
    pub(crate) async fn create(
        &self,
        name: &str,
        archive: FileStream,
    ) -> Result<String, HttpError> {
        self.check_name(name)?;
        let draft = self.store.draft().map_err(failed("create", name))?;
        let (upload, package) = (draft.upload(), draft.package());
        let received = receive(archive, &upload).await;
        received.map_err(failed("receive", name))?;
        let unpacked = blocking(|| package.unpack_context(&upload));
        let mut config = PluginConfig::parse(&unpacked.map_err(refusal("create", name))?)?;
        swarm_disk::remove(&upload).map_err(failed("create", name))?;
        let complete = |layer: &str| {
            config.rootfs = Some(PluginRootfs {
                diff_ids: vec![layer.to_owned()],
                kind: String::from("layers"),
            });
            json!(config).to_string().into_bytes()
        };
        blocking(|| package.pack(complete)).map_err(failed("create", name))?;
        self.install(&draft, name, name, config)?;
        Ok(draft.id.to_string())
    }

    pub(crate) async fn privileges(
        &self,
        request: &PullRequest,
    ) -> Result<Vec<PluginPrivilege>, HttpError> {
        Ok(self.open_remote(request).await?.1.privileges())
    }

    /// Returns the digest of the plugin's manifest.
    pub(crate) async fn pull(
        &self,
        request: &PullRequest,
        granted: &[PluginPrivilege],
        target: &PluginTarget,
        report: &(dyn Fn(&str, PullStep) + Sync),
    ) -> Result<String, HttpError> {
        match target {
            PluginTarget::New(name) => self.check_name(name)?,
            PluginTarget::Upgrade(id) => check_disabled(&self.get(id)?)?,
        }
        let reference = &request.image;
        let (remote, config) = self.open_remote(request).await?;
        config.check_grant(granted)?;
        let draft = self.store.draft().map_err(failed("pull", reference))?;
        let pulled = remote.pull(&draft.package(), report).await;
        pulled.map_err(refusal("pull", reference))?;
        match target {
            PluginTarget::New(name) => self.install(&draft, name, reference, config)?,
            PluginTarget::Upgrade(id) => self.upgrade(draft, id, reference, config).await?,
        }
        Ok(remote.digest().to_owned())
    }

    /// Returns the plugin's manifest.
    pub(crate) async fn push(
        &self,
        id: &str,
        request: &PullRequest,
        report: &(dyn Fn(&str, PushStep) + Sync),
    ) -> Result<BlobInfo, HttpError> {
        let package = self.get(id)?.package();
        let pushed = package.push(request, self.runner.registries(), report);
        pushed.await.map_err(failed("push", &request.image))
    }

    async fn open_remote(
        &self,
        request: &PullRequest,
    ) -> Result<(RemotePlugin, PluginConfig), HttpError> {
        let remote = RemotePlugin::open(request, self.runner.registries()).await;
        let remote = remote.map_err(refusal("pull", &request.image))?;
        let config = PluginConfig::parse(remote.config())?;
        Ok((remote, config))
    }

    fn check_name(&self, name: &str) -> Result<(), HttpError> {
        let entries = self.entries();
        if entries.values().any(|it| it.stored.record.name == name) {
            return Err(conflict(format!("plugin {name} already exists")));
        }
        Ok(())
    }

    fn install(
        &self,
        draft: &Draft,
        name: &str,
        reference: &str,
        config: PluginConfig,
    ) -> Result<(), HttpError> {
        draft.sync().map_err(failed("install", name))?;
        let _naming = blocking(|| self.naming.lock());
        self.check_name(name)?;
        let record = Record {
            name: name.to_owned(),
            reference: reference.to_owned(),
            version: draft.version(),
            enabled: false,
            timeout_seconds: 0,
            changes: PluginChanges::new(),
        };
        let installed = self.store.install(draft, &record);
        self.publish(Stored {
            id: draft.id.clone(),
            directory: installed.map_err(failed("install", name))?,
            record,
            config,
        });
        Ok(())
    }

    async fn upgrade(
        &self,
        draft: Draft,
        id: &str,
        reference: &str,
        config: PluginConfig,
    ) -> Result<(), HttpError> {
        draft.sync().map_err(failed("pull", reference))?;
        let (_changing, mut plugin) = self.lock(id).await?;
        check_disabled(&plugin)?;
        plugin.config = config;
        plugin.record.version = draft.version();
        reference.clone_into(&mut plugin.record.reference);
        let added = draft.add_to(&plugin);
        added.map_err(failed("upgrade", &plugin.record.name))?;
        // After a failure the disk may have either record, so both versions stay until the next
        // start or upgrade.
        self.save(&plugin)?;
        plugin.remove_other_versions();
        Ok(())
    }
}

fn check_disabled(plugin: &Stored) -> Result<(), HttpError> {
    if !plugin.record.enabled {
        return Ok(());
    }
    let name = &plugin.record.name;
    Err(conflict(format!(
        "plugin must be disabled before upgrading: plugin {name} is enabled"
    )))
}

async fn receive(mut archive: FileStream, path: &Path) -> io::Result<()> {
    let mut file = tokio::fs::File::create(path).await?;
    while let Some(chunk) = archive.try_next().await? {
        file.write_all(&chunk).await?;
    }
    file.flush().await
}

/// As [`failed`], for errors that may be the user's.
fn refusal(action: &str, name: &str) -> impl FnOnce(Error) -> HttpError + use<> {
    let what = format!("cannot {action} plugin {name}");
    move |error| {
        if matches!(error, Error::InvalidImage(_) | Error::InvalidReference(_)) {
            return HttpError::invalid(error.to_string());
        }
        let is_missing = matches!(
            error,
            Error::Registry(PullFailure::NotFound | PullFailure::Unauthorized { .. })
        );
        HttpError::new(
            if is_missing { 404 } else { 500 },
            format!("{what}: {error}"),
        )
    }
}
