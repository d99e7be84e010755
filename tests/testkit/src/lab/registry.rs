//! The lab's registry, reachable from every host over the underlay, and pushing to it by the
//! registry's own HTTP API: no other tool is needed.

use std::{
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr},
    os::unix::process::CommandExt as _,
    process::{Child, Stdio},
    time::Duration,
};

use anyhow::{Context as _, bail};

use super::{
    claim::Slot,
    image::{self, Blob, Image, Start},
};
use crate::{http, netns::Netns, wait};

const PORT: u16 = 5000;

#[derive(Debug)]
pub(super) struct Registry {
    netns: Netns,
    socket: SocketAddr,
    address: String,
    process: Option<Child>,
}

impl Registry {
    pub(super) fn start(slot: &Slot, netns: Netns, ip: Ipv4Addr) -> anyhow::Result<Self> {
        let directory = slot.directory.join("registry");
        fs::create_dir_all(&directory)?;
        let socket = SocketAddr::from((ip, PORT));
        let configuration = directory.join("config.yml");
        fs::write(
            &configuration,
            format!(
                "version: 0.1\nlog:\n  accesslog:\n    disabled: true\nstorage:\n  filesystem:\n    \
                 rootdirectory: {}/blobs\nhttp:\n  addr: {socket}\n",
                directory.display()
            ),
        )?;
        let log = File::create(directory.join("log"))?;
        let process = netns
            .command("docker-registry")
            .arg("serve")
            .arg(&configuration)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()
            .context("cannot start docker-registry")?;
        let registry = Self {
            netns,
            socket,
            address: socket.to_string(),
            process: Some(process),
        };
        wait::until("the registry to respond", Duration::from_secs(20), || {
            registry.netns.run(|| http::get(socket, "/v2/"))
        })
        .with_context(|| format!("its log is {}", directory.join("log").display()))?;
        Ok(registry)
    }

    /// `HOST:PORT`, as it stands in front of an image's name.
    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Builds the page-serving image on the spot and pushes it as `web:1`.
    pub(super) fn push_web_image(&self, slot: &Slot) -> anyhow::Result<()> {
        let layer = image::web(&slot.directory.join("web"))?;
        let start = Start {
            command: &["/bin/start"],
            environment: &["PATH=/bin"],
            user: "",
        };
        self.push("web", "1", &Image::new(&layer, &start))
    }

    pub(super) fn push(&self, name: &str, tag: &str, image: &Image<'_>) -> anyhow::Result<()> {
        self.netns
            .run(|| push(self.socket, name, tag, image))
            .with_context(|| format!("pushing {name}:{tag}"))
    }

    pub(super) fn push_index(
        &self,
        name: &str,
        images: &[(&str, Image<'_>)],
    ) -> anyhow::Result<()> {
        for (architecture, image) in images {
            self.push(name, architecture, image)?;
        }
        let index = image::index(images);
        (self.netns).run(|| push_manifest(self.socket, name, "latest", image::INDEX, &index))
    }

    pub(super) fn detach(mut self) {
        self.process = None;
    }
}

fn push(registry: SocketAddr, name: &str, tag: &str, image: &Image<'_>) -> anyhow::Result<()> {
    for blob in [image.layer, &image.configuration] {
        push_blob(registry, name, blob)?;
    }
    push_manifest(registry, name, tag, image::MANIFEST, &image.manifest)
}

fn push_manifest(
    registry: SocketAddr,
    name: &str,
    tag: &str,
    kind: &str,
    manifest: &str,
) -> anyhow::Result<()> {
    let path = format!("/v2/{name}/manifests/{tag}");
    let response = http::request(
        "PUT",
        registry,
        &path,
        &[("Content-Type", kind)],
        manifest.as_bytes(),
    )?;
    if response.status != 201 {
        bail!(
            "the manifest got status {}: {}",
            response.status,
            response.text()
        );
    }
    Ok(())
}

fn push_blob(registry: SocketAddr, name: &str, blob: &Blob) -> anyhow::Result<()> {
    let response = http::request(
        "POST",
        registry,
        &format!("/v2/{name}/blobs/uploads/"),
        &[],
        &[],
    )?;
    let location = response
        .header("location")
        .context("no place to upload to")?;
    let path = location.find("/v2/").map_or(location, |at| &location[at..]);
    let separator = if path.contains('?') { '&' } else { '?' };
    let path = format!("{path}{separator}digest={}", blob.digest);
    let kind = [("Content-Type", "application/octet-stream")];
    let response = http::request("PUT", registry, &path, &kind, &blob.bytes)?;
    if response.status != 201 {
        bail!(
            "blob {} got status {}: {}",
            blob.digest,
            response.status,
            response.text()
        );
    }
    Ok(())
}
