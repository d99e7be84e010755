//! Writes the configuration and the manifest of a new image. Pure.

use serde_json::{Value, json};
use swarm_model::image_reference::ImageReference;

use super::BlobInfo;

pub(crate) const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
pub(crate) const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub const PLUGIN_CONFIG: &str = "application/vnd.docker.plugin.v1+json";
pub const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
/// A compression follows after `+`.
pub const OCI_LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
const DOCKER_GZIP_LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";

/// What a user says about an image that is imported or committed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewImage {
    /// `None` leaves it untagged.
    pub name: Option<ImageReference>,
    /// `config` of its configuration file: command, environment, labels.
    pub settings: Value,
    pub author: String,
    pub comment: String,
    /// The command that its history shows for the new layer.
    pub created_by: String,
}

/// The configuration of an image that has one more layer than `base`, which may be a platform only.
pub fn configuration(base: &Value, new: &NewImage, diff_id: &str, created: &str) -> Value {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut diff_ids = list(&base["rootfs"]["diff_ids"]);
    let mut history = list(&base["history"]);
    if history.is_empty() {
        // Readers pair the steps with the layers.
        history.resize(diff_ids.len(), json!({}));
    }
    diff_ids.push(diff_id.into());
    history.push(without_blanks(json!({
        "created": created,
        "created_by": new.created_by,
        "author": new.author,
        "comment": new.comment,
    })));
    without_blanks(json!({
        "architecture": base["architecture"],
        "os": base["os"],
        "variant": base["variant"],
        "created": created,
        "author": new.author,
        "config": new.settings,
        "rootfs": {"type": "layers", "diff_ids": diff_ids},
        "history": history,
    }))
}

fn without_blanks(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null() && *value != "");
    }
    object
}

/// An OCI manifest. Registries and clients may refuse Docker's types of layers in it.
pub fn manifest(config: &BlobInfo, layers: &[BlobInfo]) -> Value {
    let mut layers = layers.to_vec();
    for layer in &mut layers {
        if layer.media_type == DOCKER_GZIP_LAYER {
            layer.media_type = format!("{OCI_LAYER}+gzip");
        }
    }
    json!({"schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": config, "layers": layers})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_image_continues_the_layers_and_the_history_of_its_base() {
        let base = json!({
            "architecture": "arm", "os": "linux", "author": "another", "config": {"User": "old"},
            "rootfs": {"diff_ids": ["sha256:1"]},
        });
        let new = NewImage {
            settings: json!({"Cmd": ["sh"]}),
            comment: "why".to_owned(),
            ..NewImage::default()
        };
        let expected = json!({
            "architecture": "arm", "os": "linux", "created": "now", "config": {"Cmd": ["sh"]},
            "rootfs": {"type": "layers", "diff_ids": ["sha256:1", "sha256:2"]},
            "history": [{}, {"created": "now", "comment": "why"}],
        });
        assert_eq!(configuration(&base, &new, "sha256:2", "now"), expected);
    }
}
