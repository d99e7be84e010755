//! `docker load`. No image gets its name before all images of the archive are checked and unpacked.

use swarm_agent_images::image::archive::{
    DOCKER_MANIFEST_FILE, File, Files, OCI_INDEX_FILE, docker_images, oci_images,
};
use swarm_agent_images::image::compose::OCI_LAYER;
use swarm_agent_images::registry::{Manifest, is_digest};

use super::ingest::invalid;
use super::tree::search_for;
use crate::containerd::image::ImageStore;
use crate::containerd::image::content::manifest_labels;
use crate::containerd::image::lease::Lease;
use crate::containerd::image::records::new_record;
use crate::containerd::image::store::Selected;
use crate::{BlobInfo, ByteStream, Error, Image, ImageReference};

/// Of each image, its name and the digest of its manifest or index.
type Listed = Vec<(Option<ImageReference>, String)>;

impl ImageStore {
    pub(crate) async fn load(
        &self,
        archive: ByteStream,
        platform: &str,
    ) -> Result<Vec<Image>, Error> {
        search_for(platform)?;
        let lease = Lease::temporary(&self.api).await?;
        let load = async {
            let files = self.api.ingest_archive(archive, lease.id()).await?;
            let mut records = Vec::new();
            for (name, digest) in self.list_archive(&files, lease.id()).await? {
                let target = self.prepare_loaded(&digest, platform, lease.id()).await?;
                let name = name.filter(|it| it.digest().is_none_or(|own| own == target.digest));
                records.push(new_record(name.as_ref(), &target));
            }
            self.install(records).await
        };
        let loaded = load.await;
        lease.discard().await;
        loaded
    }

    async fn list_archive(&self, files: &Files, lease: &str) -> Result<Listed, Error> {
        let mut listed = match files.get(OCI_INDEX_FILE) {
            Ok(index) => oci_images(&self.document(index).await?).map_err(invalid)?,
            Err(_) => Vec::new(),
        };
        if let (true, Ok(manifest)) = (listed.is_empty(), files.get(DOCKER_MANIFEST_FILE)) {
            let images = docker_images(&self.document(manifest).await?, files);
            for image in images.map_err(invalid)? {
                let manifest = self.store_manifest(&image.config, &image.layers, lease);
                let digest = manifest.await?.digest;
                let untagged = image.names.is_empty().then_some(None);
                let names = image.names.into_iter().map(Some).chain(untagged);
                listed.extend(names.map(|name| (name, digest.clone())));
            }
        }
        if listed.is_empty() {
            return Err(invalid(
                "it has no index.json or manifest.json with an image; for a file system, use import",
            ));
        }
        Ok(listed)
    }

    async fn document(&self, file: &File) -> Result<Vec<u8>, Error> {
        let bytes = self.api.read_content(&file.digest).await?;
        Ok(bytes.unwrap_or_default())
    }

    /// Checks and unpacks an image of the archive. Returns what its name will point to.
    async fn prepare_loaded(
        &self,
        digest: &str,
        platform: &str,
        lease: &str,
    ) -> Result<BlobInfo, Error> {
        if !is_digest(digest) {
            return Err(invalid(format!("{digest:?} is not a digest")));
        }
        let tree = self.tree(digest).await?;
        let mut search = search_for(platform)?;
        let selected = self.select(digest, digest, &mut search).await?;
        let Some(selected) = selected.filter(|it| search.allows(&it.config)) else {
            return Err(match tree.missing.filter(|_| platform.is_empty()) {
                Some(digest) => invalid(format!("{digest} is missing")),
                None => invalid(search.failure()),
            });
        };
        // An index may lack the images of other platforms.
        if let Some(digest) = self.tree(&selected.blobs.manifest.digest).await?.missing {
            return Err(invalid(format!("{digest} is missing or has another size")));
        }
        check_plain_layers(&selected)?;
        for manifest in &tree.manifests {
            let labels = manifest_labels(manifest);
            self.store_bytes(&manifest.bytes, labels, lease).await?;
        }
        self.unpack(&selected, lease, &|_| {}).await?;
        let whole = tree.manifests.first().filter(|_| platform.is_empty());
        Ok(whole.map_or(selected.blobs.manifest, Manifest::info))
    }
}

/// Unpacking checks a layer against its diff ID, but skips one that the node has unpacked before.
fn check_plain_layers(image: &Selected) -> Result<(), Error> {
    let config = image.parse_config().map_err(invalid)?;
    let mut layers = image.blobs.layers.iter().zip(config.diff_ids());
    match layers.find(|(layer, id)| layer.media_type == OCI_LAYER && layer.digest != **id) {
        Some((_, diff_id)) => Err(invalid(format!("the layer {diff_id} is damaged"))),
        None => Ok(()),
    }
}
