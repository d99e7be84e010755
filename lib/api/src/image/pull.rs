//! The messages that the engine sends while it pulls, pushes, loads or imports an image.

use serde_json::{Value, json};
use swarm_derive::docker;
use swarm_model::image_reference::ImageReference;

use super::Image;

/// What happens to a layer of an image that is being pulled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LayerStep {
    /// The node has the layer already.
    Present,
    /// A part has arrived.
    Downloading {
        /// Bytes that have arrived.
        current: u64,
        /// Size of the layer in bytes.
        total: u64,
    },
    /// The whole layer has arrived.
    Downloaded,
    /// The layer is unpacked.
    Complete,
}

/// What happens to a layer of an image that is being pushed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushStep {
    /// It is next.
    Preparing,
    /// A part is sent.
    Pushing {
        /// Bytes that are sent.
        current: u64,
        /// Size of the layer in bytes.
        total: u64,
    },
    /// The registry has accepted it.
    Pushed,
    /// The repository has it already.
    Present,
    /// The registry has taken it from this other repository.
    Mounted(String),
}

/// A message of the responses to `/images/create`, `/images/load` and `/images/{name}/push`.
#[docker(omitempty)]
pub struct PullMessage {
    /// What happens.
    #[serde(rename = "status")]
    pub status: String,
    /// How much of the layer has arrived.
    #[serde(rename = "progressDetail")]
    pub progress_detail: Option<Progress>,
    /// Tag of the image, or short digest of a layer.
    #[serde(rename = "id")]
    pub id: String,
    /// A line of text.
    #[serde(rename = "stream")]
    pub stream: String,
    /// The result of a push, for programs.
    #[serde(rename = "aux")]
    pub aux: Option<Value>,
    /// Why the pull failed.
    #[serde(rename = "errorDetail")]
    pub error_detail: Option<PullError>,
    /// The same text again, for older clients.
    #[serde(rename = "error")]
    pub error: String,
}

/// How much of a layer has arrived.
#[docker(omitempty)]
#[derive(Copy)]
pub struct Progress {
    /// Bytes that have arrived.
    #[serde(rename = "current")]
    pub current: u64,
    /// Size of the layer in bytes.
    #[serde(rename = "total")]
    pub total: u64,
}

/// Why a pull failed.
#[docker]
pub struct PullError {
    /// The reason.
    #[serde(rename = "message")]
    pub message: String,
}

impl PullMessage {
    /// A message with nothing but a status.
    pub fn of(status: impl Into<String>) -> Self {
        Self {
            status: status.into(),
            ..Self::default()
        }
    }

    /// The first message.
    pub fn begin(image: &ImageReference) -> Self {
        let version = image.digest().or_else(|| image.tag());
        Self {
            id: version.unwrap_or_default().to_owned(),
            ..Self::of(format!("Pulling from {}", image.path()))
        }
    }

    /// The message about a layer.
    pub fn layer(digest: &str, step: LayerStep) -> Self {
        let (status, progress) = match step {
            LayerStep::Present => ("Already exists", Progress::default()),
            LayerStep::Downloading { current, total } => {
                ("Downloading", Progress { current, total })
            }
            LayerStep::Downloaded => ("Download complete", Progress::default()),
            LayerStep::Complete => ("Pull complete", Progress::default()),
        };
        Self::of_layer(digest, status, progress)
    }

    fn of_layer(digest: &str, status: &str, progress: Progress) -> Self {
        let digits = digest.strip_prefix("sha256:").unwrap_or(digest);
        Self {
            progress_detail: Some(progress),
            id: digits.chars().take(12).collect(),
            ..Self::of(status)
        }
    }

    /// The last two messages.
    pub fn end(image: &ImageReference, digest: &str, is_new: bool) -> [Self; 2] {
        let status = if is_new {
            "Downloaded newer image for"
        } else {
            "Image is up to date for"
        };
        [
            Self::of(format!("Digest: {digest}")),
            Self::of(format!("Status: {status} {}", image.familiar())),
        ]
    }

    /// The first message of a push.
    pub fn push_begin(image: &ImageReference) -> Self {
        let (domain, path) = (image.domain(), image.path());
        Self::of(format!("The push refers to repository [{domain}/{path}]"))
    }

    /// The message about a layer that is pushed.
    pub fn push_layer(digest: &str, step: &PushStep) -> Self {
        let plain = |status: &str| Self::of_layer(digest, status, Progress::default());
        match step {
            PushStep::Preparing => plain("Preparing"),
            &PushStep::Pushing { current, total } => {
                Self::of_layer(digest, "Pushing", Progress { current, total })
            }
            PushStep::Pushed => plain("Pushed"),
            PushStep::Present => plain("Layer already exists"),
            PushStep::Mounted(repository) => plain(&format!("Mounted from {repository}")),
        }
    }

    /// The last two messages of the push of `name:tag`. `size` is that of the manifest.
    pub fn push_end(name: &str, digest: &str, size: u64) -> [Self; 2] {
        let tag = name.rsplit(':').next().unwrap_or_default();
        let result = Self {
            progress_detail: Some(Progress::default()),
            aux: Some(json!({"Tag": tag, "Digest": digest, "Size": size})),
            ..Self::default()
        };
        [
            Self::of(format!("{tag}: digest: {digest} size: {size}")),
            result,
        ]
    }

    /// The message about an image that was loaded under one name, or none.
    pub fn loaded(image: &Image) -> Self {
        let stream = match image.tags.first() {
            Some(tag) => format!("Loaded image: {tag}\n"),
            None => format!("Loaded image ID: {}\n", image.id),
        };
        Self {
            stream,
            ..Self::default()
        }
    }

    /// The message about a failure after the first message was sent.
    pub fn failure(message: String) -> Self {
        Self {
            error_detail: Some(PullError {
                message: message.clone(),
            }),
            error: message,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pull_is_reported_as_by_docker() {
        let image = ImageReference::parse("alpine:3.10").unwrap();
        let [digest, status] = PullMessage::end(&image, "sha256:ab", true);
        let downloading = LayerStep::Downloading {
            current: 5,
            total: 9,
        };
        for (message, expected) in [
            (
                PullMessage::begin(&image),
                json!({"status": "Pulling from library/alpine", "id": "3.10"}),
            ),
            (
                PullMessage::layer("sha256:0123456789abcdef", downloading),
                json!({"status": "Downloading", "progressDetail": {"current": 5, "total": 9}, "id": "0123456789ab"}),
            ),
            (
                PullMessage::layer("sha256:0123456789abcdef", LayerStep::Complete),
                json!({"status": "Pull complete", "progressDetail": {}, "id": "0123456789ab"}),
            ),
            (digest, json!({"status": "Digest: sha256:ab"})),
            (
                status,
                json!({"status": "Status: Downloaded newer image for alpine:3.10"}),
            ),
            (
                PullMessage::failure("no".to_owned()),
                json!({"errorDetail": {"message": "no"}, "error": "no"}),
            ),
        ] {
            assert_eq!(json!(message), expected);
        }
        let elsewhere = ImageReference::parse("10.0.0.1:5000/team/web").unwrap();
        assert_eq!(
            PullMessage::begin(&elsewhere).status,
            "Pulling from team/web"
        );
    }
}
