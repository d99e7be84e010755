//! Secrets and configs: content that users store in the cluster and that containers see as files.
//! Both are the same kind of object. They differ in their limits, in their default place in the
//! container, and in whether the API shows the content.

use alloc::{collections::BTreeMap, format, string::String, sync::Arc, vec::Vec};
use core::fmt;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{SeqAccess, Visitor},
};

use super::{Annotations, Meta};
use crate::id::FileId;

/// Whether a file is a secret.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum FileKind {
    /// The content is shown only to the containers that use it.
    #[default]
    Secret,
    /// The content is shown to users.
    Config,
}

impl FileKind {
    /// The word for it in messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }
}

/// One version of a secret or a config.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredFile {
    /// Identifier.
    pub id: FileId,
    /// Version and times.
    pub meta: Meta,
    /// Which of the two it is.
    pub kind: FileKind,
    /// The user's specification.
    pub spec: FileSpec,
    /// Whether another version has taken over the name. A retired one stays while it is needed.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub retired: bool,
}

impl StoredFile {
    /// What all versions of a secret or config have in common.
    pub fn lineage(&self) -> (FileKind, &str) {
        (self.kind, &self.spec.annotations.name)
    }

    /// Whether both are versions of one secret or config.
    pub fn is_version_of(&self, other: &Self) -> bool {
        self.lineage() == other.lineage()
    }

    /// What users may see: a secret has no content.
    pub fn public(&self) -> Self {
        let mut shown = self.clone();
        match self.kind {
            FileKind::Secret => shown.spec.data = FileData::default(),
            FileKind::Config => {}
        }
        shown
    }
}

/// The user's specification of a secret or config. Within a version, only the labels can change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileSpec {
    /// Name and labels.
    pub annotations: Annotations,
    /// The content.
    pub data: FileData,
    /// Whether the content is a template that each task expands for itself.
    pub is_template: bool,
    /// The plugin that has the content of a secret. `data` is then empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub driver: Option<SecretDriver>,
}

impl FileSpec {
    /// Whether tasks would get the same file from both.
    pub fn has_content_of(&self, other: &Self) -> bool {
        (&self.data, self.is_template, &self.driver)
            == (&other.data, other.is_template, &other.driver)
    }
}

/// A secret plugin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SecretDriver {
    /// The plugin's name.
    pub name: String,
    /// They are only shown, because Docker's protocol has no member for them.
    pub options: BTreeMap<String, String>,
}

/// The content of a file. Clones share it. `Debug` prints only its length, because it may be
/// secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct FileData(Arc<[u8]>);

impl FileData {
    /// The content.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl From<Vec<u8>> for FileData {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl fmt::Debug for FileData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl Serialize for FileData {
    /// Writes one value and not a list of numbers, which would take about twice the space.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for FileData {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        source.deserialize_byte_buf(Bytes)
    }
}

struct Bytes;

impl<'de> Visitor<'de> for Bytes {
    type Value = FileData;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<FileData, E> {
        Ok(FileData(bytes.into()))
    }

    fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<FileData, E> {
        Ok(bytes.into())
    }

    /// JSON has no type for bytes and writes a list of numbers.
    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<FileData, A::Error> {
        let mut bytes = Vec::new();
        while let Some(byte) = items.next_element()? {
            bytes.push(byte);
        }
        Ok(bytes.into())
    }
}

/// A secret or config that a container sees as a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileReference {
    /// Identifier of the secret or config.
    pub file: FileId,
    /// Its name, for messages and tables.
    pub name: String,
    /// Path of the file in the container, see [`Self::path`].
    pub target: String,
    /// User that owns the file.
    pub uid: u32,
    /// Group that owns the file.
    pub gid: u32,
    /// Permission bits.
    pub mode: u32,
}

impl FileReference {
    /// The absolute path in the container. A relative target begins at Docker's directory for the
    /// kind.
    pub fn path(&self, kind: FileKind) -> String {
        let mut parts = match kind {
            FileKind::Secret if !self.target.starts_with('/') => alloc::vec!["run", "secrets"],
            FileKind::Secret | FileKind::Config => Vec::new(),
        };
        for part in self.target.split('/') {
            match part {
                "" | "." => {}
                // As in any path, the root is its own parent.
                ".." => parts.truncate(parts.len().saturating_sub(1)),
                name => parts.push(name),
            }
        }
        format!("/{}", parts.join("/"))
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn content_is_stored_in_every_format_and_never_printed() {
        let data = FileData::from(vec![0, 7, 255]);
        let json = serde_json::to_string(&data).unwrap();
        assert_eq!(json, "[0,7,255]");
        assert_eq!(serde_json::from_str::<FileData>(&json).unwrap(), data);
        assert_eq!(format!("{data:?}"), "3 bytes");
    }

    #[test]
    fn a_relative_target_has_dockers_directory() {
        for (kind, target, path) in [
            (FileKind::Secret, "key", "/run/secrets/key"),
            (FileKind::Secret, "/etc/key", "/etc/key"),
            (FileKind::Config, "nginx.conf", "/nginx.conf"),
            (FileKind::Config, "/etc/nginx.conf", "/etc/nginx.conf"),
        ] {
            let reference = FileReference {
                target: String::from(target),
                ..FileReference::default()
            };
            assert_eq!(reference.path(kind), path);
        }
    }
}
