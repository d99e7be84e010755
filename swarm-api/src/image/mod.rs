//! Images: a registry's description of an image, and the images on the node. The modules have the
//! progress messages of a pull, and logins.

pub mod login;
pub mod pull;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarm_core::{
    image_reference::ImageReference,
    model::{Labels, Platform},
    time::Timestamp,
};
use swarm_derive::docker;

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
        for (names, more) in [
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

/// The name of an image as its entry has it: `name:tag` or `name@digest`. `None` if the text is no
/// reference.
fn entry_name(reference: &str) -> Option<String> {
    let wanted = ImageReference::parse(reference).ok()?;
    Some(match wanted.digest() {
        Some(digest) => format!("{}@{digest}", wanted.familiar_name()),
        None => wanted.familiar(),
    })
}

/// Finds an image by one of its names, its identifier, or a prefix that only one identifier has.
pub fn find<'a>(images: &'a [Image], reference: &str) -> Result<&'a Image, HttpError> {
    let name = entry_name(reference);
    let named = images.iter().find(|image| {
        let mut names = image.tags.iter().chain(&image.digests);
        names.any(|known| Some(known) == name.as_ref())
    });
    if let Some(image) = named {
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

/// What the removal of an image removes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removal {
    /// Names of the image.
    pub names: Vec<String>,
    /// The image itself, if no name is left.
    pub id: Option<String>,
}

impl Removal {
    /// Decides what `image rm REFERENCE` removes, with Docker's rules: a name is removed alone
    /// while the image has another one, and an image that containers use stays.
    pub fn new(
        image: &Image,
        reference: &str,
        containers: &[Container],
        force: bool,
    ) -> Result<Self, HttpError> {
        let name = entry_name(reference).filter(|name| image.tags.contains(name));
        if let Some(name) = name.clone()
            && image.tags.len() > 1
        {
            return Ok(Self {
                names: vec![name],
                id: None,
            });
        }
        let short = |id: &str| {
            let digits = id.strip_prefix("sha256:").unwrap_or(id);
            digits.chars().take(12).collect::<String>()
        };
        let what = match &name {
            Some(name) => format!("remove repository reference \"{name}\""),
            None => format!("delete {}", short(&image.id)),
        };
        let conflict = |how: &str, why: &str| {
            let text = format!("conflict: unable to {what} ({how}) - {why}");
            HttpError::new(409, text)
        };
        if name.is_none() && image.tags.len() > 1 && !force {
            let why = "image is referenced in multiple repositories";
            return Err(conflict("must be forced", why));
        }
        let mut users = containers.iter().filter(|user| image.is_used_by(user));
        // A container that runs needs its image. A stopped one only needs it to be started again,
        // which never happens here.
        if let Some(user) = users.clone().find(|user| user.is_running()) {
            let why = format!(
                "image is being used by running container {}",
                short(&user.id)
            );
            return Err(conflict("cannot be forced", &why));
        }
        if let Some(user) = users.next().filter(|_| !force) {
            let (user, image) = (short(&user.id), short(&image.id));
            return Err(if name.is_some() {
                let why = format!("container {user} is using its referenced image {image}");
                conflict("must force", &why)
            } else {
                let why = format!("image is being used by stopped container {user}");
                conflict("must be forced", &why)
            });
        }
        Ok(Self {
            names: image.tags.iter().chain(&image.digests).cloned().collect(),
            id: Some(image.id.clone()),
        })
    }

    /// The response of the API.
    pub fn report(&self) -> Vec<ImageDeleted> {
        let names = self.names.iter().map(|name| ImageDeleted {
            untagged: name.clone(),
            deleted: String::new(),
        });
        let image = self.id.iter().map(|id| ImageDeleted {
            untagged: String::new(),
            deleted: id.clone(),
        });
        names.chain(image).collect()
    }
}

/// A name or an image that was removed. Only one field is set.
#[docker(omitempty)]
pub struct ImageDeleted {
    /// The name.
    pub untagged: String,
    /// Identifier of the image.
    pub deleted: String,
}

/// The response to `/images/prune`.
#[docker]
pub struct ImagesPruned {
    /// What was removed. `null` for nothing.
    pub images_deleted: Option<Vec<ImageDeleted>>,
    /// Bytes that the layers of the removed images occupied.
    pub space_reclaimed: u64,
}

/// Whether `image prune` removes an image: no container uses it, and unless `all` is set, it has no
/// tag.
pub fn is_prunable(image: &Image, containers: &[Container], all: bool) -> bool {
    (all || image.tags.is_empty()) && !containers.iter().any(|user| image.is_used_by(user))
}

/// Makes the response to `/images/{name}/json`. The settings in the image's own file have Docker's
/// names already.
pub fn inspect(image: &Image) -> Value {
    let own = |name: &str| image.configuration.get(name).cloned().unwrap_or_default();
    let text = |name: &str| json!(own(name).as_str().unwrap_or_default());
    json!({
        "Id": image.id,
        "RepoTags": image.tags,
        "RepoDigests": image.digests,
        "Parent": "",
        "Comment": "",
        "Created": rfc3339(image.created_at),
        "DockerVersion": "",
        "Author": text("author"),
        "Architecture": text("architecture"),
        "Os": text("os"),
        "Size": image.size,
        "GraphDriver": {"Name": "overlayfs", "Data": null},
        "RootFS": {"Type": "layers", "Layers": own("rootfs").get("diff_ids").cloned().unwrap_or_default()},
        "Metadata": {"LastTagTime": crate::json::ZERO_TIME},
        "Config": own("config"),
    })
}

/// A step in which an image was built: an entry of `/images/{name}/history`.
#[docker]
pub struct HistoryStep {
    /// Identifier of the image for the last step. The others have none.
    pub id: String,
    /// Time of the step in seconds since the epoch.
    pub created: i64,
    /// The command.
    pub created_by: String,
    /// Names of the image, for the last step.
    pub tags: Option<Vec<String>>,
    /// Bytes of the step's layer. 0 if it changed no files.
    pub size: u64,
    /// Comment.
    pub comment: String,
}

/// How an image was built, with the last step first.
pub fn history(image: &Image) -> Vec<HistoryStep> {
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
    if let Some(last) = steps.last_mut() {
        last.id.clone_from(&image.id);
        last.tags = Some(image.tags.clone());
    }
    steps.reverse();
    steps
}

/// An entry of `/images/json`.
#[docker]
pub struct ImageSummary {
    /// Identifier.
    pub id: String,
    /// Always empty, because layers are not images here.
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
            parent_id: String::new(),
            repo_tags: image.tags.clone(),
            repo_digests: image.digests.clone(),
            created: unix_seconds(image.created_at),
            size: image.size,
            shared_size: -1,
            labels: image.labels.clone(),
            containers: -1,
        }
    }

    /// Makes the entry of an image for `system df`, with the figures that need all images and
    /// containers.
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

    fn image(tags: &[&str]) -> Image {
        Image {
            id: ID.to_owned(),
            tags: tags.iter().map(ToString::to_string).collect(),
            ..Image::default()
        }
    }

    fn user(state: ContainerState) -> Container {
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
    fn an_image_is_removed_with_its_last_name_unless_it_is_in_use() {
        let running = ContainerState::Running {
            pid: 1,
            started_at: Timestamp(1),
        };
        let remove = |image: &Image, reference: &str, users: &[Container], force| {
            let removal = Removal::new(image, reference, users, force);
            removal
                .map(|removal| (removal.names, removal.id.is_some()))
                .map_err(|refusal| refusal.to_string())
        };
        let one = image(&["web:1"]);
        let two = image(&["web:1", "web:2"]);
        let stopped = [user(ContainerState::Created)];
        let running = [user(running)];
        let both = vec!["web:1".to_owned(), "web:2".to_owned()];
        assert_eq!(
            remove(&two, "web:1", &running, false),
            Ok((vec!["web:1".to_owned()], false))
        );
        assert_eq!(
            remove(&one, "web:1", &[], false),
            Ok((vec!["web:1".to_owned()], true))
        );
        assert_eq!(
            remove(&one, "web:1", &stopped, true),
            Ok((vec!["web:1".to_owned()], true))
        );
        assert_eq!(remove(&two, "2414600c5d61", &[], true), Ok((both, true)));
        for (image, reference, users, text) in [
            (
                &one,
                "web:1",
                &stopped[..],
                "conflict: unable to remove repository reference \"web:1\" (must force) - container abcdef012345 is using its referenced image 2414600c5d61",
            ),
            (
                &one,
                "web:1",
                &running[..],
                "conflict: unable to remove repository reference \"web:1\" (cannot be forced) - image is being used by running container abcdef012345",
            ),
            (
                &two,
                "2414600c5d61",
                &[][..],
                "conflict: unable to delete 2414600c5d61 (must be forced) - image is referenced in multiple repositories",
            ),
        ] {
            assert_eq!(remove(image, reference, users, false).unwrap_err(), text);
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
        let steps = history(&built).into_iter();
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
