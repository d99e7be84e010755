//! The options of `splunk`.

use alloc::{format, string::String};

use serde::{Deserialize, Serialize};

use super::{ZLIB_DEFAULT_LEVEL, compression_level, http_url, required};
use crate::{
    logs::driver::{LogRefusal, Options, switch},
    types::LogDriver,
};

pub(crate) const OPTIONS: &[&str] = &[
    URL,
    SPLUNK_TOKEN,
    CA_PATH,
    FORMAT,
    "splunk-caname",
    "splunk-gzip",
    "splunk-gzip-level",
    "splunk-index",
    "splunk-index-acknowledgment",
    "splunk-insecureskipverify",
    "splunk-source",
    "splunk-sourcetype",
    "splunk-verify-connection",
];

/// The only log option whose value is a secret.
pub const SPLUNK_TOKEN: &str = "splunk-token";
const URL: &str = "splunk-url";
const CA_PATH: &str = "splunk-capath";
const FORMAT: &str = "splunk-format";

/// Splunk's HTTP Event Collector.
#[derive(Clone, derive_more::Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Splunk {
    /// `http[s]://HOST:PORT`.
    pub url: String,
    /// Printable ASCII.
    #[debug(skip)]
    pub token: String,
    /// The events' `source`.
    pub source: Option<String>,
    /// Their `sourcetype`.
    pub source_type: Option<String>,
    /// Their `index`.
    pub index: Option<String>,
    /// A PEM file on the node, with the only authorities that are trusted.
    pub ca_path: Option<String>,
    /// The name that the certificate must have, if not the URL's.
    pub ca_name: Option<String>,
    /// Any certificate is accepted.
    pub skip_verify: bool,
    /// The form of an event.
    pub format: SplunkFormat,
    /// A container starts only if the collector replies.
    pub is_required: bool,
    /// The level, from 0 to 9, if requests are compressed.
    pub gzip_level: Option<u32>,
    /// Requests name a channel, which a token with indexer acknowledgment demands.
    pub index_acknowledgment: bool,
    /// The option `tag` is given, and empty.
    pub no_tag: bool,
}

/// The values of `splunk-format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SplunkFormat {
    /// An object with the line as a string.
    Inline,
    /// The same, but a line of JSON is embedded.
    Json,
    /// A string: the tag, the attributes and the line.
    Raw,
}

impl Splunk {
    pub(super) fn of(driver: &LogDriver, option: Options<'_, '_>) -> Result<Self, LogRefusal> {
        let (url, path) = http_url(URL, required(URL, option)?)?;
        if !path.is_empty() {
            return Err(LogRefusal::value(URL, "it must not have a path"));
        }
        let token = required(SPLUNK_TOKEN, option)?;
        if !token.chars().all(|letter| letter.is_ascii_graphic()) {
            let reason = "it must consist of printable ASCII characters";
            return Err(LogRefusal::value(SPLUNK_TOKEN, reason));
        }
        if option(CA_PATH).is_some_and(|path| !path.starts_with('/')) {
            return Err(LogRefusal::value(CA_PATH, "the path is not absolute"));
        }
        let format = match option(FORMAT).map_or("inline", String::as_str) {
            "inline" => SplunkFormat::Inline,
            "json" => SplunkFormat::Json,
            "raw" => SplunkFormat::Raw,
            other => {
                let reason = format!("'{other}' is not one of inline, json and raw");
                return Err(LogRefusal::value(FORMAT, reason));
            }
        };
        let is_on = |name: &str| switch(name, option).map(|value| value == Some(true));
        let level = compression_level("splunk-gzip-level", option)?.unwrap_or(ZLIB_DEFAULT_LEVEL);
        Ok(Self {
            url,
            token: token.clone(),
            source: option("splunk-source").cloned(),
            source_type: option("splunk-sourcetype").cloned(),
            index: option("splunk-index").cloned(),
            ca_path: option(CA_PATH).cloned(),
            ca_name: option("splunk-caname").cloned(),
            skip_verify: is_on("splunk-insecureskipverify")?,
            format,
            is_required: is_on("splunk-verify-connection")?,
            gzip_level: is_on("splunk-gzip")?.then_some(level),
            index_acknowledgment: is_on("splunk-index-acknowledgment")?,
            no_tag: driver.options.get("tag").is_some_and(String::is_empty),
        })
    }
}
