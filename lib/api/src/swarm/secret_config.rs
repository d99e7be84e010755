//! Secrets and configs.

use std::collections::BTreeMap;

use swarm_derive::docker;
use swarm_model::{
    requests,
    types::{self, FileKind, Labels},
};

use crate::{
    HttpError,
    json::{
        self,
        convert::{self, FromJson, Struct, ToJson, to_json},
    },
    swarm::service::Version,
};

/// The path of the list of a kind. The paths of single objects begin with it.
pub fn path(kind: FileKind) -> &'static str {
    match kind {
        FileKind::Secret => "/secrets",
        FileKind::Config => "/configs",
    }
}

/// The path at which a secret or config gets new content, and its services are updated.
pub fn rotation_path(kind: FileKind, name: &str) -> String {
    format!("/swarm.v1{}/{name}/rotate", path(kind))
}

/// The parameter with which an update refuses other content, also for a stack. It lets a client
/// compare the content of a secret.
pub const KEEP_CONTENT: &str = "keepContent";

/// A secret or config.
#[docker(output_only, types::StoredFile)]
pub struct File {
    /// Identifier.
    #[serde(rename = "ID")]
    pub id: String,
    /// Version.
    #[core(meta.version)]
    pub version: Version,
    /// When it was created.
    #[core(meta.created_at)]
    pub created_at: String,
    /// When it was last changed.
    #[core(meta.updated_at)]
    pub updated_at: String,
    /// Specification.
    pub spec: FileSpec,
    /// Whether another version has taken over the name. Docker has no versions.
    #[omitempty]
    pub retired: bool,
}

/// The specification of a secret or config.
#[docker(types::FileSpec)]
pub struct FileSpec {
    /// Name.
    #[core(annotations.name)]
    pub name: String,
    /// Labels.
    #[core(annotations.labels)]
    pub labels: Labels,
    /// The content. The engine never shows that of a secret.
    #[omitempty]
    #[debug(skip)]
    pub data: String,
    /// Driver that gets the content of a secret from another place.
    #[omitempty]
    pub driver: Option<SecretDriver>,
    /// How each task expands the content.
    #[omitempty]
    #[core(is_template)]
    pub templating: Option<Templating>,
}

/// A secret plugin.
#[docker(omitempty, types::SecretDriver)]
pub struct SecretDriver {
    /// The plugin's name.
    pub name: String,
    /// Options. As in Docker, the plugin does not get them.
    pub options: BTreeMap<String, String>,
}

/// How each task expands the content. Only `golang` is supported.
#[docker(omitempty)]
pub struct Templating {
    /// The language of the template.
    pub name: String,
    /// Options, of which `golang` has none.
    pub options: BTreeMap<String, String>,
}

impl Templating {
    /// The only language.
    const GO: &str = "golang";
}

impl ToJson<Option<Templating>, Struct> for bool {
    fn to_json(&self) -> Option<Templating> {
        self.then(|| Templating {
            name: String::from(Templating::GO),
            ..Templating::default()
        })
    }
}

impl FromJson<Option<Templating>, Struct> for bool {
    fn set_from_json(&mut self, json: Option<Templating>) -> Result<(), HttpError> {
        *self = json.is_some_and(|templating| templating.name == Templating::GO);
        Ok(())
    }
}

impl File {
    /// Makes the API's representation.
    pub fn from_core(file: &types::StoredFile) -> Self {
        to_json(&file.public())
    }
}

impl FileSpec {
    /// Parses the specification in a request.
    pub fn from_json(body: &[u8]) -> Result<types::FileSpec, HttpError> {
        convert::new(json::parse::<Self>(body)?)
    }
}

/// The response to a request to create a secret or config.
#[docker]
pub struct FileCreated {
    /// Identifier of the new object.
    #[serde(rename = "ID")]
    pub id: String,
}

/// New content for a secret or config.
#[docker]
pub struct FileContent {
    /// The content, in base64.
    #[debug(skip)]
    pub data: String,
}

impl FileContent {
    /// Parses the content in a request.
    pub fn from_json(body: &[u8]) -> Result<types::FileData, HttpError> {
        let spec: types::FileSpec = convert::new(FileSpec {
            data: json::parse::<Self>(body)?.data,
            ..FileSpec::default()
        })?;
        Ok(spec.data)
    }
}

/// The response to new content.
#[docker]
pub struct FileRotation {
    /// Identifier of the version with the content.
    #[serde(rename = "ID")]
    pub id: String,
    /// Whether the content differs from that of the version that was current.
    pub changed: bool,
    /// The services that had another version.
    pub services: Vec<RotatedService>,
}

/// A service that gets another version of a secret or config.
#[docker]
pub struct RotatedService {
    /// Identifier.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name.
    pub name: String,
    /// Whether it is a job, which gets the version at its next run.
    pub job: bool,
}

impl From<requests::Rotation> for FileRotation {
    fn from(rotation: requests::Rotation) -> Self {
        let services = rotation.services.into_iter().map(|it| RotatedService {
            id: it.id.to_string(),
            name: it.name,
            job: it.is_job,
        });
        Self {
            id: rotation.file.to_string(),
            changed: rotation.is_new,
            services: services.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(spec: &Value) -> Result<types::FileSpec, String> {
        let read = FileSpec::from_json(spec.to_string().as_bytes());
        read.map_err(|refusal| refusal.to_string())
    }

    #[test]
    fn the_content_of_a_secret_is_read_and_never_shown() {
        let request = json!({
            "Name": "key", "Labels": {"a": "b"}, "Data": "dG9wc2VjcmV0", "Templating": {"Name": "golang"}
        });
        let spec = read(&request).unwrap();
        assert_eq!(spec.data.bytes(), b"topsecret");
        assert!(spec.is_template);
        let shown = |kind| {
            let file = types::StoredFile {
                kind,
                spec: spec.clone(),
                ..types::StoredFile::default()
            };
            let shown = File::from_core(&file);
            assert!(!format!("{shown:?}").contains("dG9w"));
            serde_json::to_value(shown).unwrap()["Spec"].take()
        };
        assert_eq!(shown(FileKind::Config), request);
        let mut hidden = request;
        hidden.as_object_mut().unwrap().remove("Data");
        assert_eq!(shown(FileKind::Secret), hidden);
    }

    #[test]
    fn what_cannot_be_stored_is_refused_by_name() {
        for (spec, text) in [
            (
                json!({"Name": "x", "Templating": {"Name": "jinja"}}),
                "Templating.Name \"jinja\" is not supported yet",
            ),
            (
                json!({"Name": "x", "Data": "=="}),
                "invalid JSON: illegal base64 data",
            ),
        ] {
            assert_eq!(read(&spec).unwrap_err(), text);
        }
    }
}
