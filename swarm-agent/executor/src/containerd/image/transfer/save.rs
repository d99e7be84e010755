//! `docker save`: writes images as a tar archive, straight from the content store.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};
use swarm_agent_images::image::archive::{Saved, blob_path, documents};
use swarm_agent_images::registry::Manifest;

use crate::containerd::client::Api;
use crate::containerd::image::ImageStore;
use crate::containerd::image::lease::Lease;
use crate::{ByteStream, Error, ImageReference};

const BLOCK_BYTES: u64 = 512;
static ZEROS: [u8; 1024] = [0; 1024];

impl ImageStore {
    pub(crate) async fn save(
        &self,
        references: &[String],
        platform: &str,
    ) -> Result<ByteStream, Error> {
        let lease = Lease::temporary(&self.api).await?;
        let (mut images, mut sizes) = (Vec::new(), BTreeMap::new());
        for reference in references {
            let export = self.export(reference, platform, lease.id()).await?;
            let manifests = export.tree.manifests.iter().map(Manifest::info);
            let all = manifests.chain(export.tree.blobs);
            sizes.extend(all.map(|blob| (blob.digest, blob.size)));
            let name = ImageReference::parse(reference).ok();
            let is_tag = |name: &ImageReference| {
                name.digest().is_none() && name.to_string() == export.local.image.reference
            };
            images.push(Saved {
                name: name.filter(is_tag),
                target: export.top,
                blobs: export.blobs,
            });
        }
        let api = self.api.clone();
        let directories = ["blobs/", "blobs/sha256/"].map(|path| header(path, 0));
        let blobs = stream::iter(sizes).flat_map(move |(digest, size)| {
            entry(&blob_path(&digest), size, content(api.clone(), digest))
        });
        let documents = stream::iter(documents(&images)).flat_map(|(path, document)| {
            let bytes = Bytes::from(document.to_string());
            entry(path, bytes.len() as u64, stream::iter([Ok(bytes)]).boxed())
        });
        let end = stream::once(async move {
            lease.end(false).await;
            Ok(Bytes::from_static(&ZEROS))
        });
        let entries = stream::iter(directories).chain(blobs).chain(documents);
        Ok(entries.chain(end).boxed())
    }
}

fn content(api: Api, digest: String) -> ByteStream {
    let chunks = async move { api.stream_content(&digest, 0).await };
    let chunks = chunks.err_into().try_flatten_stream();
    chunks.map_err(io::Error::other).boxed()
}

fn entry(path: &str, size: u64, data: ByteStream) -> ByteStream {
    let padding = usize::try_from(size.next_multiple_of(BLOCK_BYTES) - size).unwrap_or_default();
    let padding = stream::iter([Ok(Bytes::from_static(&ZEROS[..padding]))]);
    let header = stream::iter([header(path, size)]);
    header.chain(data).chain(padding).boxed()
}

/// Of a directory if the path ends with a slash.
fn header(path: &str, size: u64) -> io::Result<Bytes> {
    let mut header = tar::Header::new_gnu();
    let (kind, mode) = if path.ends_with('/') {
        (tar::EntryType::Directory, 0o755)
    } else {
        (tar::EntryType::Regular, 0o644)
    };
    header.set_path(path)?;
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(size);
    header.set_cksum();
    Ok(Bytes::copy_from_slice(header.as_bytes()))
}
