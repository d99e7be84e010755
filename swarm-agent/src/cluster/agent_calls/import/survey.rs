//! What the two engines of this node have.

use std::path::Path;

use anyhow::{Context as _, ensure};
use nix::sys::statvfs::statvfs;
use serde_json::Value;
use swarm_agent_executor::{Error as ExecutorError, copier::allocated_bytes};
use swarm_agent_net::Netlink;
use swarm_model::{
    agent_call::{Survey, SurveyedImage, SurveyedVolume},
    import::{Side, Verdict, is_anonymous},
};

use super::{Importer, dockerd::text, volumes::Names};
use crate::{cluster::agent_calls::images, config::Options, host::firewall};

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
            firewall: firewall::dump().await?,
            topology: firewall::topology(&Netlink::open()?).await?,
            ..Survey::default()
        };
        survey.firewall.nftables.clear(); // DOCKER-USER is a chain of iptables

        let all = self.dockerd.all_containers().await?.into_iter();
        let is_running = |name: &str| survey.containers.iter().any(|it| it.name == name);
        let stopped = all.filter(|(it, _)| !it.volumes.is_empty() && !is_running(&it.name));
        survey.stopped_containers = stopped.map(|(it, _)| it).collect();
        survey.docker_volumes = self.dockerd.volume_names().await?;
        survey.docker_volumes.retain(|name| !is_anonymous(name));
        for name in volumes {
            survey.volumes.extend(self.volume(name).await?);
        }
        for reference in images {
            survey.images.push(self.image(reference).await?);
        }
        Ok(survey)
    }

    async fn volume(&self, name: &str) -> anyhow::Result<Option<SurveyedVolume>> {
        let pair = self.pair(Names::same(name)).await?;
        if pair.docker.is_none() && pair.own.is_none() {
            return Ok(None);
        }
        let mut volume = SurveyedVolume {
            name: name.to_owned(),
            driver: pair.driver().name().to_owned(),
            is_global: pair.is_global(),
            options: pair.options(),
            clashes: pair.clashes(),
            ..SurveyedVolume::default()
        };
        let (copies, has_files) = (self.copies(&pair), pair.has_files());
        // The pass of an interrupted run may not have written its record yet.
        drop(self.copying.lock().await);
        let surveyed = tokio::task::spawn_blocking(move || {
            let size = |data| if has_files { allocated_bytes(data) } else { 0 };
            volume.docker_bytes = copies.docker.as_deref().map(size);
            volume.own_bytes = copies.own.as_deref().map(size);
            let has_both = copies.docker.is_some() && copies.own.is_some();
            let compared = (has_files && has_both)
                .then(|| copies.compare())
                .transpose()?;
            [volume.to_own, volume.to_docker] = [Side::Own, Side::Docker].map(|to| {
                let by_presence = match copies.data(to) {
                    Ok(_) => Verdict::Keep,
                    Err(_) => Verdict::Copy,
                };
                Some(compared.map_or(by_presence, |it| it.verdict(to)))
            });
            Ok(Some(volume))
        });
        surveyed.await?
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
    let ours = options.containers.logs.log_driver.as_str();
    if !["", "json-file", "local", ours].contains(&driver.as_str()) {
        found.push(format!("log-driver {driver}"));
    }
    if ["HttpProxy", "HttpsProxy"]
        .iter()
        .any(|it| !text(&info[it]).is_empty())
    {
        found.push("proxies".to_owned());
    }
    let runtime = text(&info["DefaultRuntime"]);
    let own = options.containers.default_runtime.as_str();
    if !["", "runc", "io.containerd.runc.v2", own].contains(&runtime.as_str()) {
        found.push(format!("default-runtime {runtime}"));
    }
    if list(&info["SecurityOptions"]).contains(&"name=selinux".to_owned()) {
        found.push("selinux-enabled: here SELinux does not confine containers".to_owned());
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::options;

    #[test]
    fn the_default_runtime_and_selinux_of_dockerd_are_reported() {
        let reported = |info: &Value, flags| settings(info, &options(Path::new("/d"), flags));
        let plain = json!({"DefaultRuntime": "runc", "SecurityOptions": ["name=apparmor"]});
        assert_eq!(reported(&plain, &[]), [""; 0]);
        let info = json!({"DefaultRuntime": "nvidia", "SecurityOptions": ["name=selinux"]});
        let selinux = "selinux-enabled: here SELinux does not confine containers";
        assert_eq!(reported(&info, &[]), ["default-runtime nvidia", selinux]);
        assert_eq!(reported(&info, &["--default-runtime=nvidia"]), [selinux]);
    }
}
