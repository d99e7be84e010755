//! The options of the drivers that send lines to a log collector: `fluentd`, `gelf`, `splunk` and
//! `awslogs`.

use alloc::{borrow::ToOwned, format, string::String};
use core::{ops::RangeInclusive, time::Duration};

use serde::{Deserialize, Serialize};
use swarm_go::duration;

use super::{LogRefusal, Options, with_port};
use crate::types::LogDriver;

pub(super) mod cloudwatch;
pub(super) mod fluentd;
pub(super) mod gelf;
pub(super) mod splunk;

use self::{cloudwatch::CloudWatch, fluentd::Fluentd, gelf::Gelf, splunk::Splunk};

/// A receiver of log lines, and how it is reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Collector {
    /// The driver `fluentd`.
    Fluentd(Fluentd),
    /// The driver `gelf`.
    Gelf(Gelf),
    /// The driver `splunk`.
    Splunk(Splunk),
    /// The driver `awslogs`.
    CloudWatch(CloudWatch),
}

impl Collector {
    /// `None` for a driver of another kind.
    pub(super) fn of(
        driver: &LogDriver,
        option: Options<'_, '_>,
    ) -> Result<Option<Self>, LogRefusal> {
        Ok(Some(match driver.name.as_str() {
            "awslogs" => Self::CloudWatch(CloudWatch::of(option)?),
            "fluentd" => Self::Fluentd(Fluentd::of(option)?),
            "gelf" => Self::Gelf(Gelf::of(option)?),
            "splunk" => Self::Splunk(Splunk::of(driver, option)?),
            _ => return Ok(None),
        }))
    }

    /// The template of the tag where the options have none.
    pub(super) const fn default_tag(&self) -> &'static str {
        match self {
            Self::Splunk(Splunk { no_tag: true, .. }) => "",
            Self::Fluentd(_) | Self::Gelf(_) | Self::Splunk(_) => "{{.ID}}",
            Self::CloudWatch(_) => "{{.FullID}}",
        }
    }

    /// What messages call it.
    pub fn description(&self) -> String {
        match self {
            Self::Fluentd(fluentd) => format!("the Fluentd server {}", fluentd.address),
            Self::Gelf(gelf) => format!("the GELF server {}", gelf.address),
            Self::Splunk(splunk) => format!("the Splunk collector {}", splunk.url),
            Self::CloudWatch(logs) => format!("the CloudWatch log group {}", logs.group),
        }
    }
}

fn required<'v>(name: &str, option: Options<'_, 'v>) -> Result<&'v String, LogRefusal> {
    option(name).ok_or_else(|| LogRefusal::Missing(name.to_owned()))
}

/// The largest count that Docker takes.
const MAX_COUNT: i64 = 0x7fff_ffff;

fn number<T: TryFrom<i64>>(
    name: &str,
    range: RangeInclusive<i64>,
    option: Options<'_, '_>,
) -> Result<Option<T>, LogRefusal> {
    let read = |text: &String| {
        let number = text
            .parse::<i64>()
            .ok()
            .filter(|number| range.contains(number));
        let number = number.and_then(|number| T::try_from(number).ok());
        number.ok_or_else(|| {
            let (first, last) = (range.start(), range.end());
            let reason = format!("'{text}' is not a number from {first} to {last}");
            LogRefusal::value(name, reason)
        })
    };
    option(name).map(read).transpose()
}

/// A level of DEFLATE. The option's -1 stands for zlib's default.
fn compression_level(name: &str, option: Options<'_, '_>) -> Result<Option<u32>, LogRefusal> {
    let level: Option<i64> = number(name, -1..=9, option)?;
    Ok(level.map(|level| u32::try_from(level).unwrap_or(ZLIB_DEFAULT_LEVEL)))
}

const ZLIB_DEFAULT_LEVEL: u32 = 6;

/// As in Docker, zero is the same as no option.
fn duration(name: &str, option: Options<'_, '_>) -> Result<Option<Duration>, LogRefusal> {
    let Some(text) = option(name) else {
        return Ok(None);
    };
    let nanos = duration::parse(text).map_err(|reason| LogRefusal::value(name, reason))?;
    let nanos = u64::try_from(nanos).map_err(|_| LogRefusal::value(name, "it is negative"))?;
    Ok((nanos > 0).then_some(Duration::from_nanos(nanos)))
}

/// `http[s]://HOST:PORT` of a URL, and its path without a final slash. The refusal does not show
/// the URL, which may contain a password.
fn http_url<'t>(name: &str, text: &'t str) -> Result<(String, &'t str), LogRefusal> {
    let refuse = || LogRefusal::value(name, "expected format http[s]://dns_name_or_ip:port");
    let (scheme, rest) = text.split_once("://").ok_or_else(refuse)?;
    let port = match scheme {
        "http" => 80,
        "https" => 443,
        _ => return Err(refuse()),
    };
    let (server, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let server = with_port(server, Some(port)).ok_or_else(refuse)?;
    if path.contains(['?', '#', ' ']) {
        return Err(refuse());
    }
    Ok((format!("{scheme}://{server}"), path.trim_end_matches('/')))
}

#[cfg(test)]
mod tests;
