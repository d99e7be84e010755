//! The calls `/VolumeDriver.*`, as dockerd makes them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use swarm_agent_plugin::{Error, Plugin};

/// dockerd's limit for `Create` and `Mount`.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_mins(2);
/// dockerd's limit for the other calls.
const TIMEOUT: Duration = Duration::from_mins(1);

const GET: &str = "VolumeDriver.Get";
const MOUNT: &str = "VolumeDriver.Mount";

/// What a plugin says about a volume. Go reads keys in any case, so plugins spell them freely.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Described {
    #[serde(alias = "name")]
    pub(super) name: String,
    #[serde(alias = "mountpoint", alias = "MountPoint", alias = "mountPoint")]
    pub(super) mountpoint: Option<String>,
    #[serde(alias = "createdAt")]
    pub(super) created_at: Option<String>,
    #[serde(alias = "status")]
    pub(super) status: Option<Value>,
}

/// The reply to `Get`, `List` or `Capabilities`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Reply {
    #[serde(alias = "volume")]
    volume: Option<Described>,
    #[serde(alias = "volumes")]
    volumes: Option<Vec<Described>>,
    #[serde(alias = "capabilities")]
    capabilities: Option<Capabilities>,
}

#[derive(Debug, Deserialize)]
struct Capabilities {
    #[serde(rename = "Scope", alias = "scope")]
    scope: Option<String>,
}

/// Whether the plugin has replied with an error of its own, and so has changed nothing.
pub(super) fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::Failed { .. })
}

/// A volume plugin.
#[derive(Clone, Debug)]
pub(super) struct Driver(pub(super) Plugin);

impl Driver {
    pub(super) fn name(&self) -> &str {
        self.0.name()
    }

    /// Whether its scope is `global`. A plugin need not have this call.
    pub(super) async fn is_global(&self) -> Result<bool, Error> {
        let request = json!({});
        let reply = self.0.call("VolumeDriver.Capabilities", &request, TIMEOUT);
        let reply: Reply = match reply.await {
            Err(Error::Failed { .. } | Error::InvalidReply { .. }) => return Ok(false),
            reply => reply?,
        };
        let scope = reply.capabilities.and_then(|it| it.scope);
        Ok(scope.is_some_and(|scope| scope.eq_ignore_ascii_case("global")))
    }

    /// The protocol does not tell a missing volume from another [refusal](is_refusal).
    pub(super) async fn get(&self, name: &str) -> Result<Described, Error> {
        let reply: Reply = self.0.call(GET, &json!({"Name": name}), TIMEOUT).await?;
        let volume = reply.volume.ok_or_else(|| Error::Failed {
            name: self.name().to_owned(),
            method: GET,
            status: 200,
            message: "no such volume".to_owned(),
        })?;
        Ok(Described {
            name: name.to_owned(),
            ..volume
        })
    }

    /// [`Self::get`], with a refusal as `None`.
    pub(super) async fn find(&self, name: &str) -> Result<Option<Described>, Error> {
        match self.get(name).await {
            Err(error) if is_refusal(&error) => Ok(None),
            found => found.map(Some),
        }
    }

    pub(super) async fn list(&self) -> Result<Vec<Described>, Error> {
        let request = json!({});
        let reply: Reply = self.0.call("VolumeDriver.List", &request, TIMEOUT).await?;
        let mut volumes = reply.volumes.unwrap_or_default();
        volumes.retain(|volume| !volume.name.is_empty());
        Ok(volumes)
    }

    pub(super) async fn create(
        &self,
        name: &str,
        options: &BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let request = json!({"Name": name, "Opts": options});
        self.act("VolumeDriver.Create", request, LONG_TIMEOUT).await
    }

    pub(super) async fn remove(&self, name: &str) -> Result<(), Error> {
        let request = json!({"Name": name});
        self.act("VolumeDriver.Remove", request, TIMEOUT).await
    }

    /// Returns the directory on the host.
    pub(super) async fn mount(&self, name: &str, id: &str) -> Result<PathBuf, Error> {
        let request = json!({"Name": name, "ID": id});
        let reply: Described = self.0.call(MOUNT, &request, LONG_TIMEOUT).await?;
        self.mountpoint(&reply)
    }

    pub(super) async fn unmount(&self, name: &str, id: &str) -> Result<(), Error> {
        let request = json!({"Name": name, "ID": id});
        self.act("VolumeDriver.Unmount", request, TIMEOUT).await
    }

    /// On the host.
    pub(super) fn mountpoint(&self, volume: &Described) -> Result<PathBuf, Error> {
        let returned = volume.mountpoint.as_deref().unwrap_or_default();
        self.0.host_path(MOUNT, returned)
    }

    async fn act(&self, method: &'static str, body: Value, limit: Duration) -> Result<(), Error> {
        let _: IgnoredAny = self.0.call(method, &body, limit).await?;
        Ok(())
    }
}
