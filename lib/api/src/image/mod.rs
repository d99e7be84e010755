//! Images: a registry's description of an image, and the images on the node. The modules have
//! progress messages, logins, removals, and the requests that make images.

pub mod login;
pub mod pull;
mod removal;
pub mod request;
pub mod settings;
mod words;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarm_derive::docker;
use swarm_model::{
    image_reference::ImageReference,
    time::Timestamp,
    types::{Labels, Platform},
};

pub use self::removal::{ImageDeleted, ImagesPruned, Removal, is_prunable};
use crate::{
    HttpError,
    container::Container,
    json::{parse_rfc3339, rfc3339, unix_seconds},
};

/// A registry's description of an image: the response to `/distribution/{name}/json`.
#[docker]
pub struct DistributionInspect {
    /// The manifest that the reference points to.
    pub descriptor: Descriptor,
    /// Platforms that the image supports.
    pub platforms: Vec<DistributionPlatform>,
}

/// The manifest that a reference points to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Descriptor {
    /// Media type.
    #[serde(rename = "mediaType")]
    pub media_type: String,
    /// `sha256:...`.
    pub digest: String,
    /// Size in bytes.
    pub size: u64,
}

/// A platform with the names of the OCI image specification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DistributionPlatform {
    /// Go's name for the architecture.
    pub architecture: String,
    /// Operating system.
    pub os: String,
}

/// What a registry or the node knows about an image reference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageDigest {
    /// Media type of the manifest.
    pub media_type: String,
    /// Digest of the manifest: `sha256:...`.
    pub digest: String,
    /// Size of the manifest in bytes.
    pub size: u64,
    /// Platforms that the image supports. Architectures have the names of the OCI image
    /// specification (`amd64`).
    pub platforms: Vec<Platform>,
}

impl DistributionInspect {
    /// Makes the response for an image.
    pub fn from_digest(image: &ImageDigest) -> Self {
        Self {
            descriptor: Descriptor {
                media_type: image.media_type.clone(),
                digest: image.digest.clone(),
                size: image.size,
            },
            platforms: image
                .platforms
                .iter()
                .map(|platform| DistributionPlatform {
                    architecture: platform.architecture.clone(),
                    os: platform.os.clone(),
                })
                .collect(),
        }
    }
}

/// An image on the node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Image {
    /// Identifier: `sha256:...` of its configuration or manifest.
    pub id: String,
    /// `name:tag` references.
    pub tags: Vec<String>,
    /// `name@digest` references.
    pub digests: Vec<String>,
    /// Digests of its indexes and manifests.
    pub manifests: Vec<String>,
    /// For a committed image, the identifier of its container's image.
    pub parent: String,
    /// When it last got a name other than by a pull.
    pub tagged_at: Timestamp,
    /// When it was built.
    pub created_at: Timestamp,
    /// Size on disk in bytes.
    pub size: u64,
    /// Its labels.
    pub labels: Labels,
    /// Digests and sizes in bytes of its layers, the lowest first.
    pub layers: Vec<(String, u64)>,
    /// Its configuration file, in the format of the OCI image specification.
    pub configuration: Value,
}

impl Image {
    /// Whether a layer belongs to it.
    pub fn has_layer(&self, digest: &str) -> bool {
        self.layers.iter().any(|(own, _)| own == digest)
    }

    /// Whether it is for `OS/ARCHITECTURE[/VARIANT]`. Every image is for an empty platform.
    pub fn is_for(&self, platform: &str) -> bool {
        let own = ["os", "architecture", "variant"].map(|key| self.configuration[key].as_str());
        let mut parts = platform.split('/').zip(own);
        parts.all(|(wanted, own)| wanted.is_empty() || own.is_none_or(|own| own == wanted))
    }

    /// Whether a container was made of it.
    fn is_used_by(&self, container: &Container) -> bool {
        container.image_id == self.id
    }
}

/// Joins the entries of one image, which has an entry for each of its names.
pub fn merge(entries: impl IntoIterator<Item = Image>) -> Vec<Image> {
    let mut images: Vec<Image> = Vec::new();
    for entry in entries {
        let Some(known) = images.iter_mut().find(|known| known.id == entry.id) else {
            images.push(entry);
            continue;
        };
        known.tagged_at = known.tagged_at.max(entry.tagged_at);
        if known.parent.is_empty() {
            known.parent = entry.parent;
        }
        for (names, more) in [
            (&mut known.manifests, entry.manifests),
            (&mut known.tags, entry.tags),
            (&mut known.digests, entry.digests),
        ] {
            names.extend(more);
            names.sort_unstable();
            names.dedup();
        }
    }
    images
}

/// A name without its tag or digest.
pub fn repository(name: &str) -> &str {
    let name = name.split('@').next().unwrap_or(name);
    let tagged = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    tagged.map_or(name, |(repository, _)| repository)
}

/// The name of an image as its entry has it: `name:tag` or `name@digest`. `None` if the text is no
/// reference.
fn entry_name(reference: &str) -> Option<String> {
    let wanted = ImageReference::parse(reference).ok()?;
    Some(match wanted.digest() {
        Some(digest) => format!("{}@{digest}", wanted.familiar_name()),
        None => wanted.familiar(),
    })
}

/// Finds an image by one of its names, the digest of a manifest, its identifier, or a prefix that
/// only one identifier has.
pub fn find<'a>(images: &'a [Image], reference: &str) -> Result<&'a Image, HttpError> {
    let name = entry_name(reference);
    let named = images.iter().find(|image| {
        let mut names = image.tags.iter().chain(&image.digests);
        names.any(|known| Some(known) == name.as_ref())
    });
    let digest = reference.rsplit('@').next().unwrap_or(reference);
    let has_manifest = |image: &&Image| image.manifests.iter().any(|own| own == digest);
    if let Some(image) = named.or_else(|| images.iter().find(has_manifest)) {
        return Ok(image);
    }
    let prefix = reference.strip_prefix("sha256:").unwrap_or(reference);
    let mut matches = images.iter().filter(|image| {
        let digits = image.id.strip_prefix("sha256:").unwrap_or(&image.id);
        !prefix.is_empty() && digits.starts_with(prefix)
    });
    if let (Some(image), None) = (matches.next(), matches.next()) {
        return Ok(image);
    }
    let name = name.as_deref().unwrap_or(reference);
    Err(HttpError::new(404, format!("No such image: {name}")))
}

/// Makes the response to `/images/{name}/json`. The settings in the image's own file have Docker's
/// names already.
pub fn inspect(image: &Image) -> Value {
    let own = |name: &str| image.configuration.get(name).cloned().unwrap_or_default();
    let text = |name: &str| json!(own(name).as_str().unwrap_or_default());
    let last_step = own("history")
        .as_array()
        .and_then(|steps| steps.last().cloned());
    let comment = image
        .configuration
        .get("comment")
        .or_else(|| last_step.as_ref()?.get("comment"));
    let mut details = json!({
        "Id": image.id,
        "RepoTags": image.tags,
        "RepoDigests": image.digests,
        "Parent": image.parent,
        "Comment": comment.and_then(Value::as_str).unwrap_or_default(),
        "Created": rfc3339(image.created_at),
        "DockerVersion": text("docker_version"),
        "Author": text("author"),
        "Architecture": text("architecture"),
        "Os": text("os"),
        "Size": image.size,
        "GraphDriver": {"Name": "overlayfs", "Data": null},
        "RootFS": {"Type": "layers", "Layers": own("rootfs").get("diff_ids").cloned().unwrap_or_default()},
        "Metadata": {"LastTagTime": rfc3339(image.tagged_at)},
        "Config": own("config").as_object().cloned().unwrap_or_default(),
    });
    // Docker writes these also when the image has not set them.
    for name in ["Cmd", "Entrypoint", "Env", "Labels", "OnBuild", "Volumes"] {
        details["Config"][name] = own("config")[name].clone();
    }
    for name in ["User", "WorkingDir"] {
        details["Config"][name] = json!(own("config")[name].as_str().unwrap_or_default());
    }
    if own("variant").is_string() {
        details["Variant"] = own("variant");
    }
    details
}

/// A step in which an image was built: an entry of `/images/{name}/history`.
#[docker]
pub struct HistoryStep {
    /// Identifier of the image that the step has made, if this node has it.
    pub id: String,
    /// Time of the step in seconds since the epoch.
    pub created: i64,
    /// The command.
    pub created_by: String,
    /// Names of that image.
    pub tags: Option<Vec<String>>,
    /// Bytes of the step's layer. 0 if it changed no files.
    pub size: u64,
    /// Comment.
    pub comment: String,
}

/// How an image was built, with the last step first.
pub fn history(image: &Image, all: &[Image]) -> Vec<HistoryStep> {
    let mut sizes = image.layers.iter().map(|(_, size)| *size);
    let steps = image.configuration.get("history").and_then(Value::as_array);
    let step = |step: &Value| {
        let text = |name: &str| step.get(name).and_then(Value::as_str).unwrap_or_default();
        let is_empty = step.get("empty_layer").and_then(Value::as_bool);
        HistoryStep {
            id: String::from("<missing>"),
            created: unix_seconds(parse_rfc3339(text("created")).unwrap_or_default()),
            created_by: text("created_by").to_owned(),
            tags: None,
            size: match is_empty {
                Some(true) => 0,
                Some(false) | None => sizes.next().unwrap_or_default(),
            },
            comment: text("comment").to_owned(),
        }
    };
    let mut steps: Vec<HistoryStep> = steps.into_iter().flatten().map(step).collect();
    steps.reverse();
    let parent = |child: &&Image| all.iter().find(|other| other.id == child.parent);
    for (step, made) in steps
        .iter_mut()
        .zip(std::iter::successors(Some(image), parent))
    {
        step.id.clone_from(&made.id);
        step.tags = Some(made.tags.clone());
    }
    steps
}

/// An entry of `/images/json`.
#[docker]
pub struct ImageSummary {
    /// Identifier.
    pub id: String,
    /// For a committed image, the identifier of its container's image.
    pub parent_id: String,
    /// `name:tag` references.
    pub repo_tags: Vec<String>,
    /// `name@digest` references.
    pub repo_digests: Vec<String>,
    /// Time of creation in seconds since the epoch.
    pub created: i64,
    /// Size in bytes.
    pub size: u64,
    /// Bytes in layers that other images have as well. -1 means "not calculated".
    pub shared_size: i64,
    /// Labels.
    pub labels: Labels,
    /// Number of containers that were made of it. -1 means "not calculated".
    pub containers: i64,
}

impl ImageSummary {
    /// Makes the list entry of an image.
    pub fn from_image(image: &Image) -> Self {
        Self {
            id: image.id.clone(),
            parent_id: image.parent.clone(),
            repo_tags: image.tags.clone(),
            repo_digests: image.digests.clone(),
            created: unix_seconds(image.created_at),
            size: image.size,
            shared_size: -1,
            labels: image.labels.clone(),
            containers: -1,
        }
    }

    /// Makes the entry of an image with the figures that need all images and containers.
    pub fn with_sizes(image: &Image, all: &[Image], containers: &[Container]) -> Self {
        let elsewhere = |digest: &str| {
            all.iter()
                .any(|other| other.id != image.id && other.has_layer(digest))
        };
        let layers = image.layers.iter();
        let shared: u64 = layers
            .filter(|(digest, _)| elsewhere(digest.as_str()))
            .map(|(_, size)| size)
            .sum();
        let users = containers.iter().filter(|user| image.is_used_by(user));
        Self {
            shared_size: i64::try_from(shared).unwrap_or(i64::MAX),
            containers: i64::try_from(users.count()).unwrap_or(i64::MAX),
            ..Self::from_image(image)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::ContainerState;

    const ID: &str = "sha256:2414600c5d61aa";

    pub(super) fn image(tags: &[&str]) -> Image {
        Image {
            id: ID.to_owned(),
            tags: tags.iter().map(ToString::to_string).collect(),
            ..Image::default()
        }
    }

    pub(super) fn user(state: ContainerState) -> Container {
        Container {
            id: "abcdef0123456789".to_owned(),
            image_id: ID.to_owned(),
            state,
            ..Container::default()
        }
    }

    #[test]
    fn an_image_is_found_by_its_names_and_its_identifier() {
        let digest = format!("sha256:{}", "a".repeat(64));
        let mut pinned = image(&[]);
        pinned.digests = vec![format!("web@{digest}")];
        let images = merge([image(&["web:1"]), image(&["web:latest"]), pinned]);
        assert_eq!(images.len(), 1, "{images:?}");
        for reference in [
            "web",
            "docker.io/library/web:1",
            &format!("web:1@{digest}"),
            ID,
            "2414600c",
        ] {
            assert!(find(&images, reference).is_ok(), "{reference}");
        }
        for (reference, text) in [
            ("web:2", "No such image: web:2"),
            ("nosuch", "No such image: nosuch:latest"),
        ] {
            let refusal = find(&images, reference).unwrap_err();
            assert_eq!(
                (refusal.status(), refusal.to_string().as_str()),
                (404, text)
            );
        }
    }

    #[test]
    fn the_history_has_the_size_of_every_step_that_changed_files() {
        let mut built = image(&["web:1"]);
        built.layers = vec![("a".to_owned(), 5), ("b".to_owned(), 7)];
        built.configuration = json!({"history": [
            {"created": "1970-01-01T00:00:09Z", "created_by": "ADD rootfs.tar /"},
            {"created_by": "ENV A=b", "empty_layer": true},
            {"created_by": "COPY . /srv", "comment": "buildkit"},
        ]});
        let steps = history(&built, &[]).into_iter();
        let steps: Vec<_> = steps.map(|it| (it.created_by, it.size, it.id)).collect();
        let missing = || "<missing>".to_owned();
        let expected = [
            ("COPY . /srv".to_owned(), 7, ID.to_owned()),
            ("ENV A=b".to_owned(), 0, missing()),
            ("ADD rootfs.tar /".to_owned(), 5, missing()),
        ];
        assert_eq!(steps, expected);
    }

    #[test]
    fn layers_of_several_images_count_as_shared() {
        let mut other = image(&["b:1"]);
        other.id = "sha256:b".to_owned();
        other.layers = vec![("x".to_owned(), 5), ("y".to_owned(), 7)];
        let mut own = image(&["a:1"]);
        own.layers = vec![("x".to_owned(), 5), ("z".to_owned(), 9)];
        let all = [own, other];
        let measured = ImageSummary::with_sizes(&all[0], &all, &[user(ContainerState::Created)]);
        assert_eq!((measured.shared_size, measured.containers), (5, 1));
    }
}
