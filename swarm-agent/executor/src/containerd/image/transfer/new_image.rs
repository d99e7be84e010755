//! Makes an image of one new layer, for `docker import` and `docker commit`, and names images that
//! exist nowhere else.

use std::fs::File;
use std::path::{Path, PathBuf};

use containerd_client::services::v1::introspection_client::IntrospectionClient;
use containerd_client::services::v1::{Image as StoredImage, PluginsRequest};
use serde_json::{Value, json};
use swarm_agent_images::image::compose::{self, OCI_CONFIG};
use swarm_agent_images::registry::{Manifest, Platform};
use swarm_executor_base::sys::time;

use super::ingest::invalid;
use crate::containerd::image::ImageStore;
use crate::containerd::image::content::manifest_labels;
use crate::containerd::image::lease::Lease;
use crate::containerd::image::records::{PARENT_LABEL, new_record};
use crate::containerd::image::store::{Selected, missing, unusable};
use crate::containerd::image::unpack::sync_with;
use crate::{BlobInfo, ByteStream, Error, Image, ImageBlobs, NewImage};

impl ImageStore {
    pub(crate) async fn import(
        &self,
        files: ByteStream,
        new: &NewImage,
        platform: &str,
    ) -> Result<Image, Error> {
        let base = Selected {
            blobs: ImageBlobs::default(),
            config: json!(Platform::parse(platform)?).to_string().into_bytes(),
        };
        let lease = Lease::temporary(&self.api).await?;
        let import = async {
            let file = self.api.ingest_file(files, lease.id()).await?;
            if file.compression.is_some() {
                return Err(invalid("it is compressed twice"));
            }
            let layer = file.as_layer().map_err(invalid)?;
            self.add_layer(base, layer, &file.digest, new, lease.id())
                .await
        };
        let imported = import.await;
        lease.discard().await;
        imported
    }

    /// Makes, unpacks and names the image that is `base` with a layer from the content store.
    pub(crate) async fn add_layer(
        &self,
        base: Selected,
        layer: BlobInfo,
        diff_id: &str,
        new: &NewImage,
        lease: &str,
    ) -> Result<Image, Error> {
        let (parent, mut layers) = (base.blobs.config.digest, base.blobs.layers);
        let document = serde_json::from_slice::<Value>(&base.config);
        let document = document.map_err(|error| unusable(&parent, &error))?;
        let bytes = compose::configuration(&document, new, diff_id, &time::rfc3339(time::now()));
        let bytes = bytes.to_string().into_bytes();
        let config = BlobInfo {
            media_type: OCI_CONFIG.to_owned(),
            digest: self.store_bytes(&bytes, [].into(), lease).await?,
            size: bytes.len() as u64,
        };
        layers.push(layer);
        let manifest = self.store_manifest(&config, &layers, lease).await?;
        let mut record = new_record(new.name.as_ref(), &manifest);
        record.labels.insert(PARENT_LABEL.to_owned(), parent);
        let blobs = ImageBlobs {
            manifest,
            config,
            layers,
        };
        let image = Selected {
            blobs,
            config: bytes,
        };
        self.unpack(&image, lease, &|_| {}).await?;
        let installed = self.install(vec![record]).await?.pop();
        installed.ok_or_else(|| missing(&image.blobs.config.digest))
    }

    pub(super) async fn store_manifest(
        &self,
        config: &BlobInfo,
        layers: &[BlobInfo],
        lease: &str,
    ) -> Result<BlobInfo, Error> {
        let bytes = compose::manifest(config, layers).to_string().into_bytes();
        let manifest = Manifest::parse(bytes).map_err(|it| unusable(&config.digest, &it))?;
        let labels = manifest_labels(&manifest);
        self.store_bytes(&manifest.bytes, labels, lease).await?;
        Ok(manifest.info())
    }

    /// Saves the records, after their blobs are safe from a power cut: containerd 1.6 does not sync
    /// the directory into which it moves a blob.
    pub(super) async fn install(&self, records: Vec<StoredImage>) -> Result<Vec<Image>, Error> {
        let sync_blobs = |root: &Path| File::open(root.join("blobs/sha256"))?.sync_all();
        sync_with(self.content_directory().await?, sync_blobs).await?;
        let mut images = Vec::new();
        for record in records {
            images.push(self.name_and_find(record).await?);
        }
        Ok(images)
    }

    /// `None` if this process cannot see it.
    async fn content_directory(&self) -> Result<Option<PathBuf>, Error> {
        let filters = vec!["type==io.containerd.content.v1".to_owned()];
        let mut client = IntrospectionClient::new(self.api.channel());
        let listed = client.plugins(self.api.request(PluginsRequest { filters }));
        let listed = listed.await.map_err(self.api.failed("list plugins"))?;
        let mut plugins = listed.into_inner().plugins.into_iter();
        let root = plugins.find_map(|mut plugin| plugin.exports.remove("root"));
        Ok(root.map(PathBuf::from).filter(|path| path.is_dir()))
    }
}
