//! What `image rm` and `image prune` remove.

use swarm_derive::docker;

use super::{Image, entry_name, repository};
use crate::{HttpError, container::Container};

/// What the removal of an image removes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removal {
    /// Names of the image.
    pub names: Vec<String>,
    /// The image itself, unless it stays under another name or untagged.
    pub id: Option<String>,
    /// The image loses its last name, and stays for a running container.
    pub leaves_untagged: bool,
}

impl Removal {
    /// Decides what `image rm REFERENCE` removes, with Docker's rules: a name is removed alone
    /// while the image has another one, and an image that a running container uses stays.
    pub fn new(
        image: &Image,
        reference: &str,
        containers: &[Container],
        force: bool,
    ) -> Result<Self, HttpError> {
        let all: Vec<String> = image.tags.iter().chain(&image.digests).cloned().collect();
        let name = entry_name(reference).filter(|name| all.contains(name));
        let names = name.as_ref().map(|name| going_with(image, name));
        if let Some(names) = names.filter(|names| image.tags.iter().any(|it| !names.contains(it))) {
            return Ok(Self {
                names,
                id: None,
                leaves_untagged: false,
            });
        }
        let mut users = containers.iter().filter(|user| image.is_used_by(user));
        let running = users.clone().find(|user| user.is_running());
        let user = running.or_else(|| users.next());
        if let Some(text) = conflict(image, name.as_deref(), user, force) {
            return Err(HttpError::new(409, format!("conflict: unable to {text}")));
        }
        Ok(Self {
            names: all,
            id: running.is_none().then(|| image.id.clone()),
            leaves_untagged: running.is_some(),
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

/// The names that go with one: a digest takes its repository's tags, and the last tag its digests.
fn going_with(image: &Image, name: &str) -> Vec<String> {
    let is_related = |other: &&String| repository(other) == repository(name);
    let tags = image.tags.iter().filter(is_related);
    if !name.contains('@') && tags.clone().count() > 1 {
        return vec![name.to_owned()];
    }
    tags.chain(image.digests.iter().filter(is_related))
        .cloned()
        .collect()
}

/// Why an image cannot lose all its names. `user` is one of its containers, a running one if any.
fn conflict(
    image: &Image,
    name: Option<&str>,
    user: Option<&Container>,
    force: bool,
) -> Option<String> {
    let short = |id: &str| {
        let digits = id.strip_prefix("sha256:").unwrap_or(id);
        digits.chars().take(12).collect::<String>()
    };
    let id = short(&image.id);
    let user = user.map(|user| (short(&user.id), user.is_running()));
    Some(match (name, user) {
        (None, Some((user, true))) => format!(
            "delete {id} (cannot be forced) - image is being used by running container {user}"
        ),
        _ if force => return None,
        (None, _) if image.tags.len() > 1 => {
            format!("delete {id} (must be forced) - image is referenced in multiple repositories")
        }
        (None, Some((user, false))) => format!(
            "delete {id} (must be forced) - image is being used by stopped container {user}"
        ),
        (Some(name), Some((user, _))) => format!(
            "remove repository reference \"{name}\" (must force) - container {user} is using its referenced image {id}"
        ),
        (_, None) => return None,
    })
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

#[cfg(test)]
mod tests {
    use swarm_model::time::Timestamp;

    use super::super::tests::{image, user};
    use super::*;
    use crate::container::ContainerState;

    #[test]
    fn an_image_is_removed_with_its_last_name_unless_it_is_in_use() {
        let digest = format!("a@sha256:{}", "0".repeat(64));
        let (one, two, mut pulled) = (
            image(&["a:1"]),
            image(&["a:1", "a:2"]),
            image(&["a:1", "b:1"]),
        );
        pulled.digests = vec![digest.clone()];
        let (pid, started_at) = (1, Timestamp(1));
        let (stopped, running) = (
            [user(ContainerState::Created)],
            [user(ContainerState::Running { pid, started_at })],
        );
        let with_digest = format!("a:1 {digest}");
        for (image, reference, users, force, expected) in [
            (&two, "a:1", &running[..], false, "a:1"),
            (&one, "a:1", &[], false, "a:1 deleted"),
            (&one, "a:1", &stopped, true, "a:1 deleted"),
            (&one, "a:1", &running, true, "a:1 untagged"),
            (&two, "2414", &[], true, "a:1 a:2 deleted"),
            (&pulled, "a:1", &[], false, &with_digest),
            (&pulled, &digest, &[], false, &with_digest),
            (
                &one,
                "a:1",
                &stopped,
                false,
                "conflict: unable to remove repository reference \"a:1\" (must force) - container abcdef012345 is using its referenced image 2414600c5d61",
            ),
            (
                &one,
                "2414",
                &running,
                true,
                "conflict: unable to delete 2414600c5d61 (cannot be forced) - image is being used by running container abcdef012345",
            ),
            (
                &one,
                "2414",
                &stopped,
                false,
                "conflict: unable to delete 2414600c5d61 (must be forced) - image is being used by stopped container abcdef012345",
            ),
            (
                &two,
                "2414",
                &[],
                false,
                "conflict: unable to delete 2414600c5d61 (must be forced) - image is referenced in multiple repositories",
            ),
        ] {
            let outcome = match Removal::new(image, reference, users, force) {
                Ok(it) if it.id.is_some() => it.names.join(" ") + " deleted",
                Ok(it) if it.leaves_untagged => it.names.join(" ") + " untagged",
                Ok(it) => it.names.join(" "),
                Err(refusal) => refusal.to_string(),
            };
            assert_eq!(outcome, expected, "{reference}");
        }
    }
}
