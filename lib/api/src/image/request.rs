//! The parameters of tag, push, save, import, commit and search.

use serde::Deserialize;
use swarm_model::image_reference::ImageReference;

use super::{Image, settings::Settings};
use crate::{
    HttpError,
    container::{Container, view},
    json::parse_response,
    version,
};

/// What a user says about an image that is imported or committed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NewImage {
    /// `None` leaves it untagged.
    pub name: Option<ImageReference>,
    /// Its command, environment and labels.
    pub settings: Settings,
    /// Its author.
    pub author: String,
    /// What its history says about the new layer.
    pub comment: String,
    /// The command that its history shows for the new layer.
    pub created_by: String,
}

impl NewImage {
    /// An image that has only the settings of `changes`.
    pub fn imported(changes: &[String]) -> Result<Self, HttpError> {
        let mut new = Self::default();
        new.settings.change(changes)?;
        Ok(new)
    }

    /// An image with a container's settings, overridden by the `Config` in the request's `body`,
    /// which may be empty, and then by `changes`.
    pub fn committed(
        container: &Container,
        body: &[u8],
        changes: &[String],
    ) -> Result<Self, HttpError> {
        let parse = |json: &[u8]| match json.trim_ascii() {
            b"" | b"null" => Ok(Settings::default()),
            json => parse_response::<Settings>(json),
        };
        let mut settings = parse(body)?;
        let own = view::inspect(container, version::DEFAULT)["Config"].to_string();
        settings.inherit(parse(own.as_bytes())?);
        settings.change(changes)?;
        Ok(Self {
            settings,
            created_by: container.command.join(" "),
            ..Self::default()
        })
    }
}

/// The name that `repo` and `tag` give an image. `None` without a `repo`.
pub fn new_name(repo: &str, tag: &str) -> Result<Option<ImageReference>, HttpError> {
    if repo.is_empty() {
        return Ok(None);
    }
    let parse = |text: &str| {
        ImageReference::parse(text).map_err(|error| HttpError::invalid(error.to_string()))
    };
    let name = parse(repo)?;
    let repository = name.familiar_name();
    let refusal = if name.digest().is_some() {
        "refusing to create a tag with a digest reference"
    } else if repository == "sha256" {
        "refusing to create an ambiguous tag using digest algorithm as name"
    } else if repository.len() == 64 && repository.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        "invalid repository name: cannot specify 64-byte hexadecimal strings"
    } else if tag.contains(['/', ':', '@']) {
        "invalid tag format"
    } else if tag.is_empty() {
        return Ok(Some(name));
    } else {
        return parse(&format!("{repository}:{tag}")).map(Some);
    };
    Err(HttpError::invalid(refusal))
}

/// The local tags of a repository that is named without a tag. Empty for any other reference.
pub fn all_tags(images: &[Image], repository: &str) -> Vec<String> {
    let written = ImageReference::as_written(repository).ok();
    let Some(bare) = written.filter(|name| name.tag().or_else(|| name.digest()).is_none()) else {
        return Vec::new();
    };
    let name = bare.familiar_name();
    let tags = images.iter().flat_map(|image| &image.tags);
    let mut tags: Vec<String> = tags
        .filter(|tag| super::repository(tag) == name)
        .cloned()
        .collect();
    tags.sort_unstable();
    tags
}

#[derive(Deserialize)]
struct Platform {
    os: String,
    architecture: String,
    #[serde(default)]
    variant: String,
}

/// `OS/ARCHITECTURE[/VARIANT]` for the `platform` parameters of a request, which are JSON. Empty if
/// there is none.
pub fn platform(parameters: &[String]) -> Result<String, HttpError> {
    let text = match parameters {
        [] => return Ok(String::new()),
        [text] => text,
        _ => return Err(HttpError::unsupported("platform (more than one)")),
    };
    let found = serde_json::from_str::<Platform>(text);
    let found = found.map_err(|error| HttpError::invalid(format!("invalid platform: {error}")))?;
    let name = format!("{}/{}/{}", found.os, found.architecture, found.variant);
    Ok(name.trim_end_matches('/').to_owned())
}

/// A request to `/images/search`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Search {
    /// `HOST[:PORT]`.
    pub registry: String,
    /// The term without the registry.
    pub term: String,
    /// How many results the registry sends at most.
    pub limit: u32,
}

impl Search {
    /// A term that begins with a registry searches that one, any other Docker Hub.
    pub fn new(term: &str, limit: &str) -> Result<Self, HttpError> {
        let limit = match limit {
            "" | "0" => Some(25),
            text => text.parse().ok().filter(|limit| (1..=100).contains(limit)),
        };
        let range = || HttpError::invalid("the limit is outside the range of [1, 100]");
        let named = term.split_once('/');
        let named = named.filter(|(first, _)| first.contains(['.', ':']) || *first == "localhost");
        let (registry, term) = named.unwrap_or(("docker.io", term));
        Ok(Self {
            registry: registry.to_owned(),
            term: term.to_owned(),
            limit: limit.ok_or_else(range)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_name_is_a_tag_that_cannot_be_taken_for_an_id() {
        let (digits, name) = ("a".repeat(64), |repo: &str, tag| new_name(repo, tag).ok());
        for (repo, tag, expected) in [("a", "", "a:latest"), ("r:1/a:2", "3", "r:1/a:3")] {
            assert_eq!(name(repo, tag).flatten().unwrap().familiar(), expected);
        }
        assert_eq!(name("", "1"), Some(None));
        let pinned = format!("a@sha256:{digits}");
        for (repo, tag) in [
            ("A", ""),
            ("sha256", "1"),
            (&digits, ""),
            (&pinned, ""),
            ("a", "1/b"),
        ] {
            assert_eq!(name(repo, tag), None, "{repo} {tag}");
        }
    }

    #[test]
    fn a_search_names_its_registry() {
        let search = |term, limit| {
            let search = Search::new(term, limit).ok()?;
            Some(format!(
                "{} {} {}",
                search.registry, search.term, search.limit
            ))
        };
        assert_eq!(search("a/b", "").unwrap(), "docker.io a/b 25");
        assert_eq!(search("r:5000/b", "3").unwrap(), "r:5000 b 3");
        assert_eq!(search("a", "101"), None);
    }
}
