//! The template of the option `tag`, such as `{{.ImageName}}/{{.Name}}`.

use alloc::{format, string::String};

use super::LogRefusal;
use crate::types::Labels;

/// What the template of a tag can name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TagFields<'f> {
    /// The container's identifier.
    pub id: &'f str,
    /// The container's name.
    pub name: &'f str,
    /// The image as the user named it.
    pub image: &'f str,
    /// The image's identifier: `sha256:...`.
    pub image_id: &'f str,
    /// The container's command line.
    pub command: &'f str,
    /// The node's host name.
    pub hostname: &'f str,
    /// The container's labels.
    pub labels: Option<&'f Labels>,
}

impl<'f> TagFields<'f> {
    /// The value of what stands between two pairs of braces.
    fn value(&self, action: &str) -> Option<&'f str> {
        let short = |id: &'f str| id.get(..12).unwrap_or(id);
        Some(match action {
            ".ID" => short(self.id),
            ".FullID" | ".ContainerID" => self.id,
            ".Name" => self.name,
            ".ImageName" | ".ContainerImageName" => self.image,
            ".ImageID" => short(self.image_id.trim_start_matches("sha256:")),
            ".ImageFullID" | ".ContainerImageID" => self.image_id,
            ".Command" => self.command,
            ".Hostname" => self.hostname,
            ".DaemonName" => "docker",
            other => {
                let key = other.strip_prefix("index ")?.trim_start();
                let key = key.strip_prefix(".ContainerLabels ")?.trim_start();
                let key = key.strip_prefix('"')?.strip_suffix('"');
                let key = key.filter(|key| !key.contains(['"', '\\']))?;
                let label = self.labels.and_then(|labels| labels.get(key));
                label.map_or("", String::as_str)
            }
        })
    }
}

/// Fills in a template.
pub(super) fn render(template: &str, fields: &TagFields<'_>) -> Result<String, LogRefusal> {
    let mut text = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("{{") {
        text += before;
        let unclosed = || LogRefusal::value("tag", format!("'{template}' has no closing braces"));
        let (action, after) = after.split_once("}}").ok_or_else(unclosed)?;
        let action = action.trim();
        if action == ".ContainerName" {
            text.push('/');
            text += fields.name;
        } else {
            let unsupported = || LogRefusal::Unsupported(format!("'{action}' in log opt 'tag'"));
            text += fields.value(action).ok_or_else(unsupported)?;
        }
        rest = after;
    }
    Ok(text + rest)
}
