//! What the two engines of this node have.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use nix::sys::statvfs::statvfs;
use serde_json::Value;
use swarm_agent_executor::{Error as ExecutorError, copier::allocated_bytes};
use swarm_core::agent_call::{Survey, SurveyedImage, SurveyedVolume};

use super::{Importer, dockerd::text, is_copy};
use crate::{cluster::agent_calls::images, config::Options};

impl Importer {
    pub(super) async fn survey(
        &self,
        volumes: &[String],
        images: &[String],
    ) -> anyhow::Result<Survey> {
        let own_socket = std::path::absolute(self.options.api_socket())?;
        let shown = self.dockerd.0.display();
        ensure!(
            self.dockerd.0.canonicalize().ok() != Some(own_socket.canonicalize()?),
            "no dockerd at {shown}: that is this agent"
        );
        let info = self.dockerd.info().await?;
        let docker_root = text(&info["DockerRootDir"]);
        let mut survey = Survey {
            docker_node: text(&info["Swarm"]["NodeID"]),
            docker_socket: shown.to_string(),
            own_socket: own_socket.display().to_string(),
            settings: settings(&info, &self.options),
            own_free_bytes: free_bytes(&self.options.containers_dir().join("volumes"))?,
            docker_free_bytes: free_bytes(&Path::new(&docker_root).join("volumes"))?,
            docker_root,
            containers: self.dockerd.containers().await?,
            ..Survey::default()
        };
        for name in volumes {
            survey.volumes.extend(self.volume(name).await?);
        }
        for reference in images {
            survey.images.push(self.image(reference).await?);
        }
        Ok(survey)
    }

    async fn volume(&self, name: &str) -> anyhow::Result<Option<SurveyedVolume>> {
        let (docker, own) = (
            self.dockerd.volume(name).await?,
            self.own_volume(name).await?,
        );
        let (driver, options) = match (&docker, &own) {
            (Some(it), _) => (it.driver.clone(), it.options.clone().unwrap_or_default()),
            (None, Some(it)) => ("local".to_owned(), it.options.clone()),
            (None, None) => return Ok(None),
        };
        let clashes = docker.is_some() && own.as_ref().is_some_and(|it| !is_copy(it, &options));
        let has_files = driver == "local" && options.is_empty();
        let paths = [
            docker.map(|it| PathBuf::from(it.mountpoint)),
            own.map(|it| it.mountpoint),
        ];
        let size = move |path: PathBuf| if has_files { allocated_bytes(&path) } else { 0 };
        let sizes = tokio::task::spawn_blocking(move || paths.map(|path| path.map(size)));
        let [docker_bytes, own_bytes] = sizes.await?;
        Ok(Some(SurveyedVolume {
            name: name.to_owned(),
            driver,
            options,
            docker_bytes,
            own_bytes,
            clashes,
        }))
    }

    async fn image(&self, reference: &str) -> anyhow::Result<SurveyedImage> {
        let docker = self.dockerd.image(reference).await?.unwrap_or_default();
        let docker_id = text(&docker["Id"]);
        let is_present = match self.executor.find_image(&images::key(reference)?).await {
            // With containerd's image store, Docker's ID is the digest of the index.
            Ok(own) => {
                let ids = [&own.config_digest].into_iter().chain(&own.stored_digests);
                reference.contains('@') || docker_id.is_empty() || { ids }
                    .any(|id| *id == docker_id)
            }
            Err(ExecutorError::NoSuchImage { .. }) => false,
            Err(error) => return Err(error.into()),
        };
        Ok(SurveyedImage {
            reference: reference.to_owned(),
            docker_id,
            bytes: docker["Size"].as_u64().unwrap_or_default(),
            is_present,
        })
    }
}

fn free_bytes(path: &Path) -> anyhow::Result<u64> {
    let found = statvfs(path).with_context(|| path.display().to_string())?;
    Ok(found
        .blocks_available()
        .saturating_mul(found.fragment_size()))
}

/// What `daemon.json` sets, of a kind of option that the agent has not been given. A proxy's URL
/// may have a password, so it is not shown.
fn settings(info: &Value, options: &Options) -> Vec<String> {
    let list = |value: &Value| {
        value
            .as_array()
            .into_iter()
            .flatten()
            .map(text)
            .collect::<Vec<_>>()
    };
    let registries = &info["RegistryConfig"];
    let indexes = registries["IndexConfigs"].as_object().into_iter().flatten();
    let insecure = indexes.filter(|(_, index)| index["Secure"] == false);
    let mut insecure: Vec<String> = insecure.map(|(name, _)| name.clone()).collect();
    insecure.extend(list(&registries["InsecureRegistryCIDRs"]));
    insecure.retain(|it| !["127.0.0.0/8", "::1/128"].contains(&it.as_str()));
    let mut found = Vec::new();
    for (name, values, is_missing) in [
        (
            "insecure-registries",
            insecure,
            options.insecure_registries.is_empty(),
        ),
        (
            "registry-mirrors",
            list(&registries["Mirrors"]),
            options.registry_mirrors.is_empty(),
        ),
    ] {
        if is_missing && !values.is_empty() {
            found.push(format!("{name} {}", values.join(",")));
        }
    }
    let driver = text(&info["LoggingDriver"]);
    if !["", "json-file", "local"].contains(&driver.as_str()) {
        found.push(format!("log-driver {driver}"));
    }
    if ["HttpProxy", "HttpsProxy"]
        .iter()
        .any(|it| !text(&info[it]).is_empty())
    {
        found.push("proxies".to_owned());
    }
    found
}
