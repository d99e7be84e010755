//! This node as the source of an image for other nodes.

use anyhow::ensure;
use futures::TryStreamExt as _;
use swarm_agent_executor::{Error as ExecutorError, Executor, ImageBlobs, ImageReference};
use swarm_model::{
    agent_call::{ImageInfo, ReplyItem},
    types::{LocalImage, Platform},
};
use swarm_proto::client::ReplySender;

/// Most bytes in one message. The leader holds a few messages of each transfer.
const CHUNK_BYTES: usize = 64 * 1024;

/// What to look for in the store: the digest under any name, or else exactly this name.
pub(super) fn key(reference: &str) -> anyhow::Result<String> {
    let reference = ImageReference::parse(reference)?;
    let digest = reference.digest().map(str::to_owned);
    Ok(digest.unwrap_or_else(|| reference.to_string()))
}

/// The image, if this node has all of it. A digest must be of the named repository, or a user who is
/// limited to one repository could run the images of any other.
pub(super) async fn find(
    executor: &dyn Executor,
    reference: &str,
) -> anyhow::Result<Option<ImageInfo>> {
    let key = key(reference)?;
    let name = ImageReference::parse(reference)?.to_string();
    let found = async {
        let image = executor.find_image(&name).await?;
        Ok((image, executor.image_blobs(&key, "").await?))
    };
    let (found, blobs) = match found.await {
        Ok(found) => found,
        Err(ExecutorError::NoSuchImage { .. }) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let text = |field: &str| found.document[field].as_str().unwrap_or_default();
    let architecture = match text("architecture") {
        // Nodes of several architectures run these.
        "arm" | "386" => "",
        other => other,
    };
    let image = LocalImage {
        digest: blobs.manifest.digest,
        media_type: blobs.manifest.media_type,
        size: blobs.manifest.size,
        platform: Platform {
            architecture: architecture.to_owned(),
            os: text("os").to_owned(),
        },
        tagged_at: found.tagged_at,
        ..LocalImage::default()
    };
    Ok(Some(ImageInfo {
        image,
        pulled: found.pullable,
        pushed: found.pushed,
    }))
}

/// Sends a blob of an image. The leader vouches for the image, but the digest is the requesting
/// node's choice.
pub(super) async fn send_blob(
    executor: &dyn Executor,
    reference: &str,
    digest: &str,
    offset: u64,
    reply: &ReplySender,
) -> anyhow::Result<()> {
    let blobs = executor.image_blobs(&key(reference)?, "").await?;
    ensure!(
        is_part(&blobs, digest),
        "the blob is no part of image {reference}"
    );
    let mut blob = executor.read_blob(digest, offset).await?;
    while let Some(bytes) = blob.try_next().await? {
        for chunk in bytes.chunks(CHUNK_BYTES) {
            reply.send(&[ReplyItem::Data(chunk.to_vec())]).await?;
        }
    }
    Ok(())
}

fn is_part(image: &ImageBlobs, digest: &str) -> bool {
    let mut parts = image.layers.iter().chain([&image.manifest, &image.config]);
    parts.any(|blob| blob.digest == digest)
}

#[cfg(test)]
mod tests {
    use swarm_agent_executor::BlobInfo;

    use super::*;

    #[test]
    fn only_the_blobs_of_the_named_image_are_parts_of_it() {
        let blob = |digest: &str| BlobInfo {
            media_type: String::new(),
            digest: digest.to_owned(),
            size: 1,
        };
        let image = ImageBlobs {
            manifest: blob("m"),
            config: blob("c"),
            layers: vec![blob("l")],
        };
        let parts = ["m", "c", "l", "other"].map(|digest| is_part(&image, digest));
        assert_eq!(parts, [true, true, true, false]);
        // A name must not be read as the prefix of another image's ID.
        assert_eq!(key("cafe").unwrap(), "docker.io/library/cafe:latest");
    }
}
