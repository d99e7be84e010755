//! Versions of the Engine API: which ones are supported, and how a path contains one.

use core::fmt;

/// A version of the Engine API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApiVersion {
    /// Major number. It has always been 1.
    pub major: u16,
    /// Minor number. It increases with Docker's releases.
    pub minor: u16,
}

/// The highest supported version, that of Docker 29.0. Clients use the lower one of this and
/// their own.
pub const CURRENT: ApiVersion = V1_52;
/// The version that changed the replies about events, containers, networks and disk usage.
pub const V1_52: ApiVersion = ApiVersion {
    major: 1,
    minor: 52,
};
/// The version of paths that name none, and of our command line: their users rely on fields that
/// 1.52 has removed.
pub const DEFAULT: ApiVersion = ApiVersion {
    major: 1,
    minor: 51,
};
/// The lowest supported version.
pub const MINIMUM: ApiVersion = ApiVersion {
    major: 1,
    minor: 24,
};

/// What `/version` and `/info` give as the engine's version: the release of Docker that has
/// [`CURRENT`], which programs compare with the least that they need, and ours as build metadata. Ours
/// loses its dots, because cAdvisor refuses a text with two numbers of the form `1.2.3`.
pub fn engine_version(own: &str) -> String {
    format!("29.0.0+swarm-{}", own.replace(['.', '+'], "-"))
}

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// The error for a path with a version that is not supported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadVersion {
    /// The version is higher than the highest supported one.
    #[error("client version {0} is too new. Maximum supported API version is {max}", max = CURRENT)]
    TooNew(String),
    /// The version is lower than the lowest supported one.
    #[error("client version {0} is too old. Minimum supported API version is {min}, please upgrade your client to a newer version", min = MINIMUM)]
    TooOld(String),
}

/// Splits a path into its version and the rest. Without a version, [`DEFAULT`] is used.
pub fn split_path(path: &str) -> Result<(ApiVersion, &str), BadVersion> {
    let Some((text, rest)) = path
        .strip_prefix("/v")
        .and_then(|tail| tail.find('/').map(|end| tail.split_at(end)))
    else {
        return Ok((DEFAULT, path));
    };
    let Some(version) = parse(text) else {
        // `/volumes/x` is a path, not a version.
        return Ok((DEFAULT, path));
    };
    if version > CURRENT {
        return Err(BadVersion::TooNew(text.to_owned()));
    }
    if version < MINIMUM {
        return Err(BadVersion::TooOld(text.to_owned()));
    }
    Ok((version, rest))
}

/// Parses a version such as `1.51`.
pub fn parse(text: &str) -> Option<ApiVersion> {
    let (major, minor) = text.split_once('.')?;
    Some(ApiVersion {
        major: major.parse().ok()?,
        minor: minor.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_may_begin_with_a_version() {
        let minor = |minor| ApiVersion { major: 1, minor };
        for (path, version, rest) in [
            ("/_ping", DEFAULT, "/_ping"),
            ("/v1.50/info", minor(50), "/info"),
            (
                "/v1.24/services/v1.2/logs",
                minor(24),
                "/services/v1.2/logs",
            ),
            ("/volumes/x", DEFAULT, "/volumes/x"),
            ("/version", DEFAULT, "/version"),
        ] {
            assert_eq!(split_path(path), Ok((version, rest)), "{path}");
        }
    }

    #[test]
    fn unsupported_versions_have_dockers_messages() {
        assert_eq!(
            split_path("/v1.99/info").unwrap_err().to_string(),
            "client version 1.99 is too new. Maximum supported API version is 1.52"
        );
        assert_eq!(
            split_path("/v1.10/info").unwrap_err().to_string(),
            "client version 1.10 is too old. Minimum supported API version is 1.24, please upgrade your client to a newer version"
        );
    }
}
