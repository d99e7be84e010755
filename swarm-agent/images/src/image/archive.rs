//! The documents of image archives: an OCI image layout (`index.json`), and Docker's older format
//! (`manifest.json`). Paths only name entries of the archive, never files of the host. Pure.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value, json};
use swarm_executor_base::sys::decompress::Compression;
use swarm_model::image_reference::ImageReference;

use super::compose::{OCI_CONFIG, OCI_INDEX, OCI_LAYER};
use super::{BlobInfo, ImageBlobs};

pub const OCI_INDEX_FILE: &str = "index.json";
pub const DOCKER_MANIFEST_FILE: &str = "manifest.json";

const NAME_ANNOTATION: &str = "io.containerd.image.name";
/// A tag, or with some tools a whole name.
const REF_ANNOTATION: &str = "org.opencontainers.image.ref.name";
/// On signatures and attestations of other entries.
const SUBJECT_ANNOTATIONS: [&str; 2] = [
    "io.containerd.manifest.subject",
    "vnd.docker.reference.type",
];
const MAX_LINKS: usize = 16;

/// A regular file of an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    pub digest: String,
    pub size: u64,
    pub compression: Option<Compression>,
}

impl File {
    fn blob(&self, media_type: String) -> BlobInfo {
        BlobInfo {
            media_type,
            digest: self.digest.clone(),
            size: self.size,
        }
    }

    pub fn as_layer(&self) -> Result<BlobInfo, String> {
        match self.compression {
            None => Ok(self.blob(OCI_LAYER.to_owned())),
            Some(kind @ (Compression::Gzip | Compression::Zstd)) => {
                Ok(self.blob(format!("{OCI_LAYER}+{}", kind.tool())))
            }
            Some(kind @ (Compression::Bzip2 | Compression::Xz)) => Err(format!(
                "layers that are compressed with {} are not supported",
                kind.tool()
            )),
        }
    }
}

/// The entries of an archive, by path.
#[derive(Debug, Default)]
pub struct Files {
    files: BTreeMap<String, File>,
    links: BTreeMap<String, String>,
}

impl Files {
    pub fn add_file(&mut self, path: &str, file: File) -> Result<(), String> {
        let path = normalise(path)?;
        let named = path.strip_prefix("blobs/sha256/");
        if named.is_some_and(|digits| file.digest != format!("sha256:{digits}")) {
            return Err(format!("{path} is damaged: its digest is {}", file.digest));
        }
        self.files.insert(path, file);
        Ok(())
    }

    /// `target` is relative to the root of the archive.
    pub fn add_link(&mut self, path: &str, target: &str) -> Result<(), String> {
        self.links.insert(normalise(path)?, normalise(target)?);
        Ok(())
    }

    pub fn get(&self, path: &str) -> Result<&File, String> {
        let first = normalise(path)?;
        let chain = std::iter::successors(Some(&first), |path| self.links.get(*path));
        let file = chain.take(MAX_LINKS).find_map(|path| self.files.get(path));
        file.ok_or_else(|| format!("{path} is missing"))
    }
}

/// Without `.`, `..` and slashes at the ends.
pub fn normalise(path: &str) -> Result<String, String> {
    let mut parts = Vec::new();
    for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part != ".." {
            parts.push(part);
        } else if parts.pop().is_none() {
            return Err(format!("the path {path} leads out of the archive"));
        }
    }
    Ok(parts.join("/"))
}

#[derive(Deserialize)]
struct Index {
    manifests: Option<Vec<IndexEntry>>,
}

#[derive(Deserialize)]
struct IndexEntry {
    digest: String,
    annotations: Option<BTreeMap<String, String>>,
}

/// The images in `index.json`: the name of each, and the digest of its manifest or index.
pub fn oci_images(index: &[u8]) -> Result<Vec<(Option<ImageReference>, String)>, String> {
    let index = serde_json::from_slice::<Index>(index);
    let index = index.map_err(|error| format!("{OCI_INDEX_FILE}: {error}"))?;
    let mut images = Vec::new();
    for entry in index.manifests.unwrap_or_default() {
        let notes = entry.annotations.unwrap_or_default();
        if SUBJECT_ANNOTATIONS
            .iter()
            .any(|key| notes.contains_key(*key))
        {
            continue;
        }
        let whole = notes.get(REF_ANNOTATION);
        let whole = whole.filter(|name| name.contains(['/', ':']));
        let name = notes.get(NAME_ANNOTATION).or(whole);
        let name = name.filter(|name| !name.starts_with("moby-dangling@"));
        let name = name.map(|name| parse_name(name)).transpose()?;
        // A digest in a name is a claim about the content.
        let name = name.filter(|name| name.digest().is_none_or(|own| own == entry.digest));
        images.push((name, entry.digest));
    }
    Ok(images)
}

fn parse_name(name: &str) -> Result<ImageReference, String> {
    ImageReference::parse(name).map_err(|error| format!("the name {name}: {error}"))
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerEntry {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

/// An image in Docker's `manifest.json`. It has no manifest of its own.
#[derive(Debug, PartialEq, Eq)]
pub struct DockerImage {
    pub names: Vec<ImageReference>,
    pub config: BlobInfo,
    pub layers: Vec<BlobInfo>,
}

pub fn docker_images(manifest: &[u8], files: &Files) -> Result<Vec<DockerImage>, String> {
    let entries = serde_json::from_slice::<Option<Vec<DockerEntry>>>(manifest);
    let entries = entries.map_err(|error| format!("{DOCKER_MANIFEST_FILE}: {error}"))?;
    let tag = |name: &String| match parse_name(name)? {
        tag if tag.digest().is_none() => Ok(tag),
        _ => Err(format!("the name {name} is not a tag")),
    };
    let image = |entry: DockerEntry| {
        let layers = entry.layers.iter().flatten();
        let layers = layers.map(|path| files.get(path)?.as_layer());
        let names = entry.repo_tags.iter().flatten().map(tag);
        Ok(DockerImage {
            names: names.collect::<Result<_, String>>()?,
            config: files.get(&entry.config)?.blob(OCI_CONFIG.to_owned()),
            layers: layers.collect::<Result<_, String>>()?,
        })
    };
    entries.into_iter().flatten().map(image).collect()
}

/// An image that is written to an archive.
#[derive(Clone, Debug)]
pub struct Saved {
    pub name: Option<ImageReference>,
    /// Its manifest or index.
    pub target: BlobInfo,
    /// What readers of `manifest.json` get.
    pub blobs: ImageBlobs,
}

pub fn blob_path(digest: &str) -> String {
    format!("blobs/{}", digest.replace(':', "/"))
}

/// The files of an archive that are no blobs, for readers of both formats.
pub fn documents(images: &[Saved]) -> [(&'static str, Value); 4] {
    let mut entries: Vec<(&ImageBlobs, Vec<String>)> = Vec::new();
    let mut repositories = Map::new();
    for Saved { name, blobs, .. } in images {
        let tag = name.iter().map(ImageReference::familiar);
        match entries.iter_mut().find(|(it, _)| it.config == blobs.config) {
            Some((_, tags)) => tags.extend(tag),
            None => entries.push((blobs, tag.collect())),
        }
        if let (Some(name), Some(top)) = (name, blobs.layers.last()) {
            let tags = repositories
                .entry(name.familiar_name())
                .or_insert(Value::Null);
            tags[name.tag().unwrap_or_default()] = top.digest.rsplit(':').next().into();
        }
    }
    let entries = entries.iter().map(|(blobs, tags)| {
        let layers = blobs.layers.iter().map(|layer| blob_path(&layer.digest));
        json!({
            "Config": blob_path(&blobs.config.digest),
            "RepoTags": (!tags.is_empty()).then_some(tags),
            "Layers": layers.collect::<Vec<_>>(),
        })
    });
    let manifests: Vec<Value> = images.iter().map(index_entry).collect();
    let index = json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": manifests});
    [
        (OCI_INDEX_FILE, index),
        (DOCKER_MANIFEST_FILE, entries.collect()),
        ("oci-layout", json!({"imageLayoutVersion": "1.0.0"})),
        ("repositories", repositories.into()),
    ]
}

fn index_entry(image: &Saved) -> Value {
    let mut entry = json!(image.target);
    if let Some(name) = &image.name {
        entry["annotations"] =
            json!({NAME_ANNOTATION: name.to_string(), REF_ANNOTATION: name.tag()});
    }
    entry
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(digits: &str, compression: Option<Compression>) -> File {
        File {
            digest: format!("sha256:{digits}"),
            size: 1,
            compression,
        }
    }

    fn name(text: &str) -> ImageReference {
        ImageReference::parse(text).unwrap()
    }

    #[test]
    fn paths_stay_in_the_archive_and_blobs_have_their_digest() {
        let mut files = Files::default();
        files.add_file("./a/layer.tar", file("1", None)).unwrap();
        files.add_link("b/layer.tar", "b/../a/layer.tar").unwrap();
        files.add_link("loop", "loop").unwrap();
        assert_eq!(files.get("b/layer.tar"), Ok(&file("1", None)));
        for (refused, text) in [
            (files.get("loop").err(), "loop is missing"),
            (files.get("/etc/passwd").err(), "/etc/passwd is missing"),
            (files.get("a/../../x").err(), "leads out of the archive"),
            (files.add_link("c", "../x").err(), "leads out"),
            (files.add_file("../x", file("1", None)).err(), "leads out"),
            (
                files.add_file("blobs/sha256/2", file("1", None)).err(),
                "is damaged",
            ),
        ] {
            assert!(refused.as_ref().unwrap().contains(text), "{refused:?}");
        }
    }

    #[test]
    fn what_is_saved_is_read_back_in_both_formats() {
        let (config, layer) = (file("c", None), file("1", Some(Compression::Gzip)));
        let blobs = ImageBlobs {
            manifest: file("f", None).blob("manifest".to_owned()),
            config: config.blob(OCI_CONFIG.to_owned()),
            layers: vec![layer.as_layer().unwrap()],
        };
        let names = [Some(name("a:1")), Some(name("r:5000/b:2")), None];
        let saved = names.clone().map(|name| Saved {
            name,
            target: blobs.manifest.clone(),
            blobs: blobs.clone(),
        });
        let [index, manifest, _, repositories] = documents(&saved).map(|(_, it)| it.to_string());
        assert_eq!(repositories, r#"{"a":{"1":"1"},"r:5000/b":{"2":"1"}}"#);
        let expected = names.clone().map(|name| (name, "sha256:f".to_owned()));
        assert_eq!(oci_images(index.as_bytes()).unwrap(), expected);
        let mut files = Files::default();
        files.add_file("blobs/sha256/c", config).unwrap();
        let missing = docker_images(manifest.as_bytes(), &files);
        assert_eq!(missing.unwrap_err(), "blobs/sha256/1 is missing");
        files.add_file("blobs/sha256/1", layer).unwrap();
        let expected = DockerImage {
            names: names.into_iter().flatten().collect(),
            config: blobs.config,
            layers: blobs.layers,
        };
        assert_eq!(
            docker_images(manifest.as_bytes(), &files),
            Ok(vec![expected])
        );
    }

    #[test]
    fn an_index_names_its_images_as_its_writer_does() {
        let pinned = format!("a@sha256:{}", "0".repeat(64));
        for (annotations, expected) in [
            (json!({REF_ANNOTATION: "latest"}), Ok(vec![None])),
            (
                json!({REF_ANNOTATION: "a/b:1"}),
                Ok(vec![Some(name("a/b:1"))]),
            ),
            (json!({NAME_ANNOTATION: pinned}), Ok(vec![None])),
            (
                json!({"io.containerd.manifest.subject": "sha256:1"}),
                Ok(vec![]),
            ),
            (json!({NAME_ANNOTATION: "UPPER"}), Err(())),
        ] {
            let index = json!({"manifests": [{"digest": "sha256:f", "annotations": annotations}]});
            let found = oci_images(index.to_string().as_bytes()).map_err(drop);
            let names = found.map(|found| found.into_iter().map(|(name, _)| name).collect());
            assert_eq!(names, expected, "{annotations}");
        }
    }
}
