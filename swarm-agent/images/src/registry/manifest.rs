//! Manifests and indexes, as far as a pull needs them. OCI and Docker's schema 2 agree on these
//! fields. Pure.

use std::collections::BTreeMap;

use serde::Deserialize;
use swarm_executor_base::PullFailure;
use swarm_model::image_reference::ImageReference;

use super::platform::Platform;
use crate::BlobInfo;
use crate::image::compose::{OCI_INDEX, OCI_MANIFEST};
use crate::image::sha256_digest;

/// Manifests and configurations have some kilobytes. containerd refuses longer manifests too.
pub const MAX_BYTES: usize = 4 << 20;

const DOCKER_INDEX: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
pub(super) const MEDIA_TYPES: [&str; 4] = [
    OCI_MANIFEST,
    OCI_INDEX,
    "application/vnd.docker.distribution.manifest.v2+json",
    DOCKER_INDEX,
];

/// A manifest or an index, with its exact bytes.
#[derive(Clone, Debug)]
pub struct Manifest {
    pub media_type: String,
    pub digest: String,
    pub bytes: Vec<u8>,
    pub content: Content,
}

#[derive(Clone, Debug)]
pub enum Content {
    Image(Box<ImageManifest>),
    Index(Vec<Descriptor>),
}

#[derive(Clone, Debug)]
pub struct ImageManifest {
    pub config: Descriptor,
    pub layers: Vec<Descriptor>,
}

/// A reference to a blob or to another manifest.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Descriptor {
    pub media_type: String,
    pub digest: String,
    pub size: u64,
    pub(super) platform: Option<Platform>,
    annotations: Option<BTreeMap<String, String>>,
}

/// Go writes empty lists as `null`, hence the options.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Document {
    schema_version: u32,
    media_type: Option<String>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
    manifests: Option<Vec<Descriptor>>,
}

impl Descriptor {
    /// Whether an entry of an index can be something to run: no attestation and no other artifact.
    pub(super) fn is_image(&self) -> bool {
        let mut annotations = self.annotations.iter().flat_map(BTreeMap::keys);
        (self.media_type.is_empty() || MEDIA_TYPES.contains(&self.media_type.as_str()))
            && !annotations.any(|key| key == "vnd.docker.reference.type")
    }
}

impl From<&Descriptor> for BlobInfo {
    fn from(blob: &Descriptor) -> Self {
        Self {
            media_type: blob.media_type.clone(),
            digest: blob.digest.clone(),
            size: blob.size,
        }
    }
}

pub fn is_index(media_type: &str) -> bool {
    [OCI_INDEX, DOCKER_INDEX].contains(&media_type)
}

impl Manifest {
    pub fn info(&self) -> BlobInfo {
        BlobInfo {
            media_type: self.media_type.clone(),
            digest: self.digest.clone(),
            size: self.bytes.len() as u64,
        }
    }

    pub fn parse(bytes: Vec<u8>) -> Result<Self, PullFailure> {
        let malformed = |reason: &str| PullFailure::Malformed {
            what: "manifest",
            reason: reason.chars().take(200).collect(),
        };
        let document = serde_json::from_slice::<Document>(&bytes);
        let document = document.map_err(|error| malformed(&error.to_string()))?;
        if document.schema_version == 1 {
            let reason = "Docker's schema 1 is not supported; push the image with a current client";
            return Err(malformed(reason));
        }
        let layers = document.layers.unwrap_or_default();
        let entries = document.manifests.iter().flatten();
        let mut all = entries.chain(&layers).chain(&document.config);
        if !all.all(|descriptor| is_digest(&descriptor.digest)) {
            return Err(malformed("it contains an invalid digest"));
        }
        let (media_type, content) = match (document.config, document.manifests) {
            (Some(config), None) => {
                let image = Box::new(ImageManifest { config, layers });
                (OCI_MANIFEST, Content::Image(image))
            }
            (None, Some(entries)) => (OCI_INDEX, Content::Index(entries)),
            _ => return Err(malformed("it is neither an image nor an index")),
        };
        Ok(Self {
            media_type: document.media_type.unwrap_or_else(|| media_type.to_owned()),
            digest: sha256_digest(&bytes),
            bytes,
            content,
        })
    }
}

/// The name of an image's manifest in its repository: the digest, or else the tag.
pub fn version(image: &ImageReference) -> &str {
    image.digest().or_else(|| image.tag()).unwrap_or("latest")
}

/// `ALGORITHM:HEX`. Digests become parts of URLs and of containerd's filters.
pub fn is_digest(text: &str) -> bool {
    let is_word = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric());
    let parts = text.split_once(':').filter(|_| text.len() < 200);
    parts.is_some_and(|(algorithm, hex)| is_word(algorithm) && is_word(hex))
}

pub fn verify(what: &'static str, bytes: &[u8], expected: &str) -> Result<(), PullFailure> {
    let found = sha256_digest(bytes);
    if found == expected {
        return Ok(());
    }
    Err(PullFailure::DigestMismatch {
        what,
        expected: expected.to_owned(),
        found,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_is_an_image_or_an_index_or_refused() {
        let image = r#"{"config":{"digest":"sha256:a"},"layers":null}"#;
        for (text, expected) in [
            (image, OCI_MANIFEST),
            (r#"{"manifests":[]}"#, OCI_INDEX),
            ("{}", "neither an image nor an index"),
            (r#"{"schemaVersion":1}"#, "schema 1 is not supported"),
            (r#"{"config":{"digest":"sha256:../a"}}"#, "invalid digest"),
            ("<html>", "manifest cannot be read: expected value"),
        ] {
            let parsed = Manifest::parse(text.into());
            let found = parsed.map_or_else(|error| error.to_string(), |found| found.media_type);
            assert!(found.contains(expected), "{text}: {found}");
        }
    }
}
