//! The messages that the engine sends while it pulls an image.

use swarm_core::image_reference::ImageReference;
use swarm_derive::docker;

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

/// A message of the response to `/images/create`.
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
    fn of(status: impl Into<String>) -> Self {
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
        let digits = digest.strip_prefix("sha256:").unwrap_or(digest);
        let (status, progress) = match step {
            LayerStep::Present => ("Already exists", Progress::default()),
            LayerStep::Downloading { current, total } => {
                ("Downloading", Progress { current, total })
            }
            LayerStep::Downloaded => ("Download complete", Progress::default()),
            LayerStep::Complete => ("Pull complete", Progress::default()),
        };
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
    use serde_json::json;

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
