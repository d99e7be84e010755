//! The page's files, which are read at each request: `index.html`, and below `assets/` files with
//! a hash of their content in the name. Each may have a compressed copy beside it.

use std::path::{Path, PathBuf};

use axum::{
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse as _, Response},
};
use swarm_api::HttpError;

use super::guard::PAGE_POLICY;

const INDEX: &str = "index.html";
const ASSETS: &str = "/assets/";
const ASSET_TYPES: [(&str, &str); 5] = [
    ("css", "text/css; charset=utf-8"),
    ("js", "text/javascript; charset=utf-8"),
    ("png", "image/png"),
    ("svg", "image/svg+xml"),
    ("woff2", "font/woff2"),
];
/// Content codings with the endings of their files, the smallest first.
const CODINGS: [(&str, &str); 2] = [("br", ".br"), ("gzip", ".gz")];

/// The directories in which the page's files may be.
#[derive(Clone, Debug)]
pub struct Bundle([PathBuf; 2]);

impl Bundle {
    /// The name of the directory beside the agent's binary.
    pub const BESIDE: &str = "swarm-ui";

    /// The files beside this binary, or else below `share/` of its prefix.
    pub fn of(binary: &Path) -> Self {
        let prefix = binary.ancestors().nth(2).unwrap_or_else(|| Path::new("/"));
        Self([
            binary.with_file_name(Self::BESIDE),
            prefix.join("share/swarm/ui"),
        ])
    }

    /// The directory that has them.
    pub fn find(&self) -> Option<&Path> {
        let mut directories = self.0.iter().map(PathBuf::as_path);
        directories.find(|directory| directory.join(INDEX).is_file())
    }

    pub(super) fn check(&self) -> Result<&Path, HttpError> {
        self.find().ok_or_else(|| {
            let [beside, shared] = self.0.each_ref().map(|it| it.display());
            HttpError::new(404, format!(
                "the page's files are not installed: neither {beside} nor {shared} has {INDEX}. The packages have them. From source, run \"npm ci && npm run build\" in swarm-ui/, and copy its dist/ to {shared}"
            ))
        })
    }

    /// Whether a path is the bundle's and not the API's.
    pub(super) fn covers(path: &str) -> bool {
        path == "/" || path.starts_with(ASSETS)
    }

    pub(super) async fn serve(
        &self,
        path: &str,
        headers: &HeaderMap,
    ) -> Result<Response, HttpError> {
        let (file, kind, caching) = describe(path).ok_or_else(HttpError::no_route)?;
        let directory = self.check()?;
        let accepted = CODINGS.iter().filter(|(name, _)| accepts(headers, name));
        let mut copies: Vec<_> = accepted
            .map(|(name, ending)| (Some(*name), *ending))
            .collect();
        copies.push((None, ""));
        for (coding, ending) in copies {
            let Ok(content) = tokio::fs::read(directory.join(format!("{file}{ending}"))).await
            else {
                continue;
            };
            let headers = [
                (header::CONTENT_TYPE, kind),
                (header::CACHE_CONTROL, caching),
                (header::VARY, "Accept-Encoding"),
                (header::CONTENT_SECURITY_POLICY, PAGE_POLICY),
            ];
            let mut response = (headers, content).into_response();
            if let Some(coding) = coding.map(HeaderValue::from_static) {
                let headers = response.headers_mut();
                headers.insert(header::CONTENT_ENCODING, coding);
            }
            return Ok(response);
        }
        Err(HttpError::no_route())
    }
}

/// The file of a path, its media type and its `Cache-Control`. The path is never decoded, and an
/// asset's name has no slash, so no file outside the bundle has a path.
fn describe(path: &str) -> Option<(&str, &'static str, &'static str)> {
    if path == "/" {
        return Some((INDEX, "text/html; charset=utf-8", "no-store"));
    }
    let name = path.strip_prefix(ASSETS)?;
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    let (_, ending) = name
        .chars()
        .all(is_allowed)
        .then(|| name.rsplit_once('.'))??;
    let (_, kind) = ASSET_TYPES.into_iter().find(|it| it.0 == ending)?;
    Some((path.strip_prefix('/')?, kind, "max-age=31536000, immutable"))
}

/// Reads `Accept-Encoding` (RFC 9110 section 12.5.3), where the weight 0 refuses a coding.
fn accepts(headers: &HeaderMap, coding: &str) -> bool {
    let lists = headers.get_all(header::ACCEPT_ENCODING).into_iter();
    let lists = lists.filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|item| {
        let (name, weight) = item.split_once(';').unwrap_or((item, "q=1"));
        name.trim() == coding && weight.contains(|digit| matches!(digit, '1'..='9'))
    })
}
