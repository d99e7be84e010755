//! The few calls that an import makes to the dockerd of this host. They name no API version,
//! because no version is known to all releases of dockerd, and these fields are in all of them.

use std::{collections::BTreeMap, io, path::PathBuf};

use anyhow::{Context as _, bail};
use futures::{StreamExt as _, TryStreamExt as _};
use http_body_util::BodyExt as _;
use hyper::{Method, Request, StatusCode, body::Incoming, header};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use swarm_agent_executor::{ByteStream, ImageReference, rules::check_name};
use swarm_api::volume::{Volume, VolumeCreate};
use swarm_model::agent_call::SurveyedContainer;

#[derive(Debug)]
pub(super) struct Dockerd(pub(super) PathBuf);

impl Dockerd {
    pub(super) async fn info(&self) -> anyhow::Result<Value> {
        self.get("/info").await?.context("dockerd has no /info")
    }

    /// Those that run.
    pub(super) async fn containers(&self) -> anyhow::Result<Vec<SurveyedContainer>> {
        let listed: Option<Vec<Value>> = self.get("/containers/json").await?;
        let listed = listed.context("dockerd lists no containers")?;
        Ok(listed.iter().map(container).collect())
    }

    /// Also those that do not run, each with the ID of its image.
    pub(super) async fn all_containers(&self) -> anyhow::Result<Vec<(SurveyedContainer, String)>> {
        let listed: Option<Vec<Value>> = self.get("/containers/json?all=1").await?;
        let listed = listed.context("dockerd lists no containers")?;
        Ok(listed
            .iter()
            .map(|it| (container(it), text(&it["ImageID"])))
            .collect())
    }

    /// One that has a volume, and is not meant to run.
    pub(super) async fn create_container(
        &self,
        name: &str,
        image: &str,
        volume: &str,
        target: &str,
    ) -> anyhow::Result<()> {
        check_name(name)?;
        let mount = json!({
            "Type": "volume", "Source": volume, "Target": target, "VolumeOptions": {"NoCopy": true},
        });
        let body = json!({
            "Image": image,
            "Entrypoint": ["/swarm-import/does-not-run"],
            "HostConfig": {"NetworkMode": "none", "Mounts": [mount]},
        });
        let path = format!("/containers/create?name={name}");
        let made = self
            .request(Method::POST, &path, serde_json::to_vec(&body)?)
            .await?;
        made.map(drop)
            .with_context(|| format!("dockerd has no image {image} to create {name}"))
    }

    /// With the volumes that dockerd has made for it, but not those that it has by name.
    pub(super) async fn remove_container(&self, name: &str) -> anyhow::Result<()> {
        check_name(name)?;
        let path = format!("/containers/{name}?v=1");
        self.request(Method::DELETE, &path, Vec::new())
            .await
            .map(drop)
    }

    pub(super) async fn volume_names(&self) -> anyhow::Result<Vec<String>> {
        let listed: Value = self.get("/volumes").await?.unwrap_or_default();
        let volumes = listed["Volumes"].as_array().into_iter().flatten();
        Ok(volumes.map(|it| text(&it["Name"])).collect())
    }

    pub(super) async fn remove_volume(&self, name: &str) -> anyhow::Result<()> {
        check_name(name)?;
        let path = format!("/volumes/{name}");
        self.request(Method::DELETE, &path, Vec::new())
            .await
            .map(drop)
    }

    pub(super) async fn volume(&self, name: &str) -> anyhow::Result<Option<Volume>> {
        check_name(name)?;
        self.get(&format!("/volumes/{name}")).await
    }

    /// One that exists stays as it is.
    pub(super) async fn create_volume(&self, volume: &VolumeCreate) -> anyhow::Result<Volume> {
        let body = serde_json::to_vec(volume)?;
        let made = self.request(Method::POST, "/volumes/create", body).await?;
        decode(made.context("dockerd cannot create the volume")?).await
    }

    pub(super) async fn image(&self, reference: &str) -> anyhow::Result<Option<Value>> {
        ImageReference::parse(reference)?;
        self.get(&format!("/images/{reference}/json")).await
    }

    /// `docker save`.
    pub(super) async fn save(&self, reference: &str) -> anyhow::Result<Option<ByteStream>> {
        if self.image(reference).await?.is_none() {
            return Ok(None);
        }
        let path = format!("/images/{reference}/get");
        let body = self.request(Method::GET, &path, Vec::new()).await?;
        Ok(body.map(|body| body.into_data_stream().map_err(io::Error::other).boxed()))
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<Option<T>> {
        match self.request(Method::GET, path, Vec::new()).await? {
            Some(body) => decode(body).await.map(Some),
            None => Ok(None),
        }
    }

    /// `None` for the status 404.
    async fn request(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> anyhow::Result<Option<Incoming>> {
        let socket = swarm_http::connect::unix(&self.0).await;
        let socket = socket.with_context(|| format!("no dockerd at {}", self.0.display()))?;
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, "docker")
            .header(header::CONTENT_TYPE, "application/json")
            .body(swarm_http::whole(body))?;
        let (head, body) = swarm_http::send(socket, request).await?.into_parts();
        match head.status {
            StatusCode::NOT_FOUND => Ok(None),
            status if status.is_success() => Ok(Some(body)),
            status => {
                let refusal: Value = decode(body).await.unwrap_or_default();
                bail!("dockerd: {path}: {status}: {}", text(&refusal["message"]))
            }
        }
    }
}

async fn decode<T: DeserializeOwned>(body: Incoming) -> anyhow::Result<T> {
    Ok(swarm_api::json::parse_response(
        &body.collect().await?.to_bytes(),
    )?)
}

/// Empty unless the value is a string.
pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn container(listed: &Value) -> SurveyedContainer {
    let mounts = listed["Mounts"].as_array().into_iter().flatten();
    let volumes: BTreeMap<_, _> = mounts
        .filter(|mount| mount["Type"] == "volume")
        .map(|mount| (text(&mount["Destination"]), text(&mount["Name"])))
        .collect();
    let networks = listed["NetworkSettings"]["Networks"].as_object();
    SurveyedContainer {
        name: text(&listed["Names"][0]).replace('/', ""),
        service: text(&listed["Labels"]["com.docker.swarm.service.id"]),
        volumes,
        networks: networks
            .into_iter()
            .flat_map(|it| it.keys().cloned())
            .collect(),
    }
}
