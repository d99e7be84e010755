//! Manifests and indexes, as far as a pull needs them. OCI and Docker's schema 2 agree on these
//! fields. Pure.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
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
    #[serde(flatten)]
    other: BTreeMap<String, Value>,
}

impl Document {
    /// Whether containerd, BuildKit or a registry could read it as another kind of document than we
    /// do, under the same digest (CVE-2021-41190).
    fn is_ambiguous(&self) -> bool {
        let has_layers = self.layers.as_ref().is_some_and(|all| !all.is_empty());
        let has_entries = self.manifests.is_some();
        let contradicts = |stated: &str| {
            !stated.is_empty()
                && (!MEDIA_TYPES.contains(&stated) || is_index(stated) != has_entries)
        };
        // Go matches keys by Unicode case folding. `fsLayers` is of schema 1.
        let is_decisive = |key: &String| {
            let folded = key.to_uppercase();
            ["MEDIATYPE", "CONFIG", "LAYERS", "MANIFESTS", "FSLAYERS"].contains(&folded.as_str())
        };
        (has_entries && (has_layers || self.config.is_some()))
            || self.media_type.as_deref().is_some_and(contradicts)
            || self.other.keys().any(is_decisive)
    }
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
        if document.is_ambiguous() {
            return Err(malformed(
                "it is ambiguous: its fields and media type disagree",
            ));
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
        let stated = document.media_type.filter(|stated| !stated.is_empty());
        Ok(Self {
            media_type: stated.unwrap_or_else(|| media_type.to_owned()),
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
    use serde_json::json;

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

    #[test]
    fn a_document_that_can_be_read_as_an_image_and_as_an_index_is_refused() {
        let blob = json!({"digest": "sha256:a"});
        let parse = |document: &Value| Manifest::parse(document.to_string().into_bytes());
        for document in [
            json!({"config": blob, "manifests": [blob]}),
            json!({"layers": [blob], "manifests": [blob]}),
            json!({"mediaType": OCI_INDEX, "config": blob}),
            json!({"mediaType": DOCKER_INDEX, "config": blob}),
            json!({"mediaType": OCI_MANIFEST, "manifests": [blob]}),
            json!({"mediaType": "text/plain", "config": blob}),
            json!({"config": blob, "Manifests": [blob]}),
            json!({"config": blob, "fsLayers": [blob]}),
        ] {
            let error = parse(&document).unwrap_err().to_string();
            assert!(error.contains("ambiguous"), "{document}: {error}");
        }
        for (document, expected) in [
            (
                json!({"mediaType": DOCKER_INDEX, "manifests": [blob], "layers": []}),
                DOCKER_INDEX,
            ),
            (
                json!({"mediaType": "", "config": blob, "annotations": {}}),
                OCI_MANIFEST,
            ),
        ] {
            assert_eq!(parse(&document).unwrap().media_type, expected);
        }
    }
}
