//! Image references, `[registry[:port]/]path[/path...][:tag][@digest]`: the only place that reads
//! them. The grammar and what is filled in are those of the distribution project's `reference`
//! package, which Docker uses.

use alloc::{borrow::ToOwned, format, string::String};
use core::{fmt, net::Ipv6Addr};

/// Registry of references that name none.
pub(crate) const DEFAULT_DOMAIN: &str = "docker.io";
const DEFAULT_TAG: &str = "latest";
const MAX_TAG_LEN: usize = 128;
/// Longest registry and path together.
const MAX_NAME_LEN: usize = 255;

/// Why a text is not an image reference.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid reference format: {reason}")]
pub struct InvalidReference {
    /// What was given.
    pub reference: String,
    /// What is wrong with it.
    pub reason: &'static str,
}

/// An image reference with its registry and whole path. Equal references name the same thing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ImageReference {
    domain: String,
    path: String,
    tag: Option<String>,
    digest: Option<String>,
}

impl ImageReference {
    /// Reads a reference to use it: a reference with neither tag nor digest means the tag `latest`.
    pub fn parse(text: &str) -> Result<Self, InvalidReference> {
        let mut reference = Self::as_written(text)?;
        if reference.tag.is_none() && reference.digest.is_none() {
            reference.tag = Some(DEFAULT_TAG.to_owned());
        }
        Ok(reference)
    }

    /// Reads a reference to show it: a tag that is left out stays out.
    pub fn as_written(text: &str) -> Result<Self, InvalidReference> {
        let fail = |reason| InvalidReference {
            reference: text.to_owned(),
            reason,
        };
        let (rest, digest) = match text.split_once('@') {
            Some((rest, digest)) => (rest, Some(digest)),
            None => (text, None),
        };
        if digest.is_some_and(|digest| !is_digest(digest)) {
            return Err(fail("the digest is not sha256: and 64 hexadecimal digits"));
        }
        // A colon after the last slash starts a tag; one before it belongs to the registry's port.
        let (name, tag) = match rest.rsplit_once(':') {
            Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
            Some(_) | None => (rest, None),
        };
        if tag.is_some_and(|tag| !is_tag(tag)) {
            return Err(fail("invalid tag"));
        }
        let (domain, path) = split_domain(name);
        if !is_domain(domain) {
            return Err(fail("invalid registry name"));
        }
        Ok(Self {
            domain: domain.to_owned(),
            path: complete_path(domain, path).map_err(fail)?,
            tag: tag.map(str::to_owned),
            digest: digest.map(str::to_owned),
        })
    }

    /// The registry: `docker.io`, `localhost:5000`.
    pub fn domain(&self) -> &str {
        &self.domain
    }

    /// The repository in its registry: `library/busybox`.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The tag, if there is one.
    pub fn tag(&self) -> Option<&str> {
        self.tag.as_deref()
    }

    /// The digest, if there is one: `sha256:...`.
    pub fn digest(&self) -> Option<&str> {
        self.digest.as_deref()
    }

    /// The same image, pinned to a digest (`None`: not pinned).
    #[must_use]
    pub fn with_digest(self, digest: Option<&str>) -> Self {
        Self {
            digest: digest.map(str::to_owned),
            ..self
        }
    }

    /// The name without tag and digest, as users write it: without `docker.io` and `library/`,
    /// unless the rest would name another image.
    pub fn familiar_name(&self) -> String {
        let path = self.path.as_str();
        match path.strip_prefix("library/") {
            Some(name) if self.domain == DEFAULT_DOMAIN && !name.contains('/') => name.to_owned(),
            _ if split_domain(path) == (&self.domain, path) => path.to_owned(),
            Some(_) | None => format!("{}/{path}", self.domain),
        }
    }

    /// The whole reference as users write it.
    pub fn familiar(&self) -> String {
        format!("{}{}", self.familiar_name(), self.suffix())
    }

    fn suffix(&self) -> String {
        let part = |mark: char, text: Option<&str>| {
            text.map_or_else(String::new, |text| format!("{mark}{text}"))
        };
        part(':', self.tag()) + &part('@', self.digest())
    }
}

/// The complete form: the name an image is stored under.
impl fmt::Display for ImageReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}{}", self.domain, self.path, self.suffix())
    }
}

/// The first part is a registry if it has a dot or colon, is `localhost`, or has capitals.
fn split_domain(name: &str) -> (&str, &str) {
    match name.split_once('/') {
        Some(("index.docker.io", path)) => (DEFAULT_DOMAIN, path),
        Some((first, path))
            if first.contains(['.', ':'])
                || first == "localhost"
                || first.bytes().any(|byte| byte.is_ascii_uppercase()) =>
        {
            (first, path)
        }
        Some(_) | None => (DEFAULT_DOMAIN, name),
    }
}

/// `host`, `host:port`, `[IPv6 address]` or `[IPv6 address]:port`.
fn is_domain(text: &str) -> bool {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
        Some(_) | None => (text, None),
    };
    let is_label = |label: &str| {
        let inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(inner)
    };
    let is_port = |port: &str| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    let bracketed = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    bracketed.map_or_else(
        || host.split('.').all(is_label),
        |address| address.parse::<Ipv6Addr>().is_ok(),
    ) && port.is_none_or(is_port)
}

/// The path with Docker's `library` directory where it is left out; the error is the reason.
fn complete_path(domain: &str, path: &str) -> Result<String, &'static str> {
    if path.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return Err("repository name must be lowercase");
    }
    if !path.split('/').all(is_component) {
        return Err("invalid repository name");
    }
    let path = if domain == DEFAULT_DOMAIN && !path.contains('/') {
        format!("library/{path}")
    } else {
        path.to_owned()
    };
    if domain.len().saturating_add(path.len()) >= MAX_NAME_LEN {
        return Err("repository name must not be more than 255 characters");
    }
    Ok(path)
}

/// Lower-case letters and digits, joined by `.`, `_`, `__` or any number of `-`.
fn is_component(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let mut joints = text.split(plain).filter(|joint| !joint.is_empty());
    text.starts_with(plain)
        && text.ends_with(plain)
        && joints.all(|joint| matches!(joint, "." | "_" | "__") || joint.bytes().all(|b| b == b'-'))
}

fn is_tag(text: &str) -> bool {
    let word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    text.len() <= MAX_TAG_LEN
        && text.bytes().next().is_some_and(word)
        && text
            .bytes()
            .all(|byte| word(byte) || matches!(byte, b'.' | b'-'))
}

pub(crate) fn is_digest(text: &str) -> bool {
    let is_hex = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    text.strip_prefix("sha256:")
        .is_some_and(|hex| hex.len() == 64 && hex.bytes().all(is_hex))
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn a_familiar_name_never_names_another_image() {
        for name in ["library/a/b", "docker.io/a.b/c", "docker.io/localhost/c"] {
            assert_eq!(ImageReference::parse(name).unwrap().familiar_name(), name);
        }
    }

    #[test]
    fn references_are_completed_and_shown_as_docker_does() {
        let digest = format!("sha256:{}", "a".repeat(64));
        for (text, complete, familiar) in [
            ("busybox", "docker.io/library/busybox:latest", "busybox"),
            (
                "busybox:1.36",
                "docker.io/library/busybox:1.36",
                "busybox:1.36",
            ),
            ("user/app", "docker.io/user/app:latest", "user/app"),
            (
                "index.docker.io/user/app:1",
                "docker.io/user/app:1",
                "user/app:1",
            ),
            (
                "docker.io/library/busybox:1",
                "docker.io/library/busybox:1",
                "busybox:1",
            ),
            ("localhost/app", "localhost/app:latest", "localhost/app"),
            (
                "localhost:5000/app:v1",
                "localhost:5000/app:v1",
                "localhost:5000/app:v1",
            ),
            (
                "10.0.0.1:5000/a/b__c/d-e--f",
                "10.0.0.1:5000/a/b__c/d-e--f:latest",
                "10.0.0.1:5000/a/b__c/d-e--f",
            ),
            (
                "[fd00::1]:5000/app",
                "[fd00::1]:5000/app:latest",
                "[fd00::1]:5000/app",
            ),
            (
                "ghcr.io/x/y.z:A_b-1.2",
                "ghcr.io/x/y.z:A_b-1.2",
                "ghcr.io/x/y.z:A_b-1.2",
            ),
            (
                &format!("app@{digest}"),
                &format!("docker.io/library/app@{digest}"),
                &format!("app@{digest}"),
            ),
            (
                &format!("app:1@{digest}"),
                &format!("docker.io/library/app:1@{digest}"),
                &format!("app:1@{digest}"),
            ),
        ] {
            let reference = ImageReference::parse(text).unwrap();
            assert_eq!(reference.to_string(), complete, "{text}");
            assert_eq!(ImageReference::parse(complete), Ok(reference), "{text}");
            let shown = ImageReference::as_written(text).unwrap();
            assert_eq!(shown.familiar(), familiar, "{text}");
        }
    }

    #[test]
    fn bad_references_are_refused_with_the_reason() {
        for (text, reason) in [
            ("", "invalid repository name"),
            ("BAD:::", "invalid tag"),
            ("Busybox", "repository name must be lowercase"),
            ("a//b", "invalid repository name"),
            ("a/-b", "invalid repository name"),
            ("a..b", "invalid repository name"),
            ("a___b", "invalid repository name"),
            ("a:", "invalid tag"),
            ("a:.x", "invalid tag"),
            (
                "a@sha256:12",
                "the digest is not sha256: and 64 hexadecimal digits",
            ),
            ("localhost:5000/", "invalid repository name"),
            ("host:x/web", "invalid registry name"),
            ("-host.example/web", "invalid registry name"),
            ("[10.0.0.1]:5000/web", "invalid registry name"),
            (
                &"a".repeat(300),
                "repository name must not be more than 255 characters",
            ),
        ] {
            let error = ImageReference::parse(text).unwrap_err();
            assert_eq!((error.reason, error.reference.as_str()), (reason, text));
        }
    }
}
