//! The options of `awslogs`.

use alloc::{borrow::ToOwned, format, string::String};
use core::time::Duration;

use serde::{Deserialize, Serialize};
use swarm_go::regexp;

use super::{MAX_COUNT, http_url, number, required};
use crate::logs::driver::{LogRefusal, Options, switch};

pub(crate) const OPTIONS: &[&str] = &[
    "awslogs-create-group",
    "awslogs-create-stream",
    CREDENTIALS,
    DATETIME,
    ENDPOINT,
    FLUSH_INTERVAL,
    FORMAT,
    "awslogs-group",
    "awslogs-max-buffered-events",
    PATTERN,
    REGION,
    "awslogs-stream",
];

const CREDENTIALS: &str = "awslogs-credentials-endpoint";
const DATETIME: &str = "awslogs-datetime-format";
const ENDPOINT: &str = "awslogs-endpoint";
const FLUSH_INTERVAL: &str = "awslogs-force-flush-interval-seconds";
const FORMAT: &str = "awslogs-format";
const PATTERN: &str = "awslogs-multiline-pattern";
const REGION: &str = "awslogs-region";

/// A log group of Amazon CloudWatch Logs.
#[derive(Clone, derive_more::Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloudWatch {
    /// Its name.
    pub group: String,
    /// `None` means the container's tag.
    pub stream: Option<String>,
    /// A missing group is created.
    pub create_group: bool,
    /// A missing stream is created.
    pub create_stream: bool,
    /// `None` means the node's.
    pub region: Option<String>,
    /// The URL of the service. `None` means that of the region.
    pub endpoint: Option<String>,
    /// The path at which the ECS agent serves keys to whoever knows it.
    #[debug(skip)]
    pub credentials_path: Option<String>,
    /// How long a line waits for others.
    pub flush_interval: Duration,
    /// How many lines may wait.
    pub max_lines: Option<u64>,
    /// A pattern in Rust's syntax. A line that it does not match continues the previous event.
    pub multiline_pattern: Option<String>,
    /// Lines are in the embedded metric format.
    pub embedded_metrics: bool,
}

impl CloudWatch {
    pub(super) fn of(option: Options<'_, '_>) -> Result<Self, LogRefusal> {
        let group = required("awslogs-group", option)?.clone();
        if option(REGION).is_some_and(|region| !Self::is_region(region)) {
            return Err(LogRefusal::value(REGION, "it is not the name of a region"));
        }
        if option(CREDENTIALS).is_some_and(|path| !path.starts_with('/')) {
            return Err(LogRefusal::value(CREDENTIALS, "the path is not absolute"));
        }
        let multiline_pattern = multiline_pattern(option)?;
        let embedded_metrics = match option(FORMAT).map(String::as_str) {
            None => false,
            Some("json/emf") if multiline_pattern.is_none() => true,
            Some("json/emf") => {
                let reason = format!("it cannot be combined with {DATETIME} or {PATTERN}");
                return Err(LogRefusal::value(FORMAT, reason));
            }
            Some(other) => {
                let reason = format!("unsupported log format '{other}'");
                return Err(LogRefusal::value(FORMAT, reason));
            }
        };
        let endpoint = option(ENDPOINT).map(|text| http_url(ENDPOINT, text));
        let interval = number(FLUSH_INTERVAL, 1..=MAX_COUNT, option)?;
        Ok(Self {
            group,
            stream: option("awslogs-stream").cloned(),
            create_group: switch("awslogs-create-group", option)?.unwrap_or(false),
            create_stream: switch("awslogs-create-stream", option)?.unwrap_or(true),
            region: option(REGION).cloned(),
            endpoint: endpoint.transpose()?.map(|(server, path)| server + path),
            credentials_path: option(CREDENTIALS).cloned(),
            flush_interval: Duration::from_secs(interval.unwrap_or(5)),
            max_lines: number("awslogs-max-buffered-events", 1..=MAX_COUNT, option)?,
            multiline_pattern,
            embedded_metrics,
        })
    }

    /// Whether a text can be a region, which becomes a label of the service's DNS name.
    pub fn is_region(text: &str) -> bool {
        let of_label = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
        !text.is_empty() && text.chars().all(of_label)
    }
}

fn multiline_pattern(option: Options<'_, '_>) -> Result<Option<String>, LogRefusal> {
    let (name, pattern) = match (option(DATETIME), option(PATTERN)) {
        (None, None) => return Ok(None),
        (Some(format), None) => (DATETIME, datetime_pattern(format)),
        (None, Some(pattern)) => (PATTERN, pattern.clone()),
        (Some(_), Some(_)) => {
            let reason = format!("it cannot be combined with {PATTERN}");
            return Err(LogRefusal::value(DATETIME, reason));
        }
    };
    let Some(regex) = regexp::compile(&pattern) else {
        let reason = format!("'{pattern}' is not a valid regular expression");
        return Err(LogRefusal::value(name, reason));
    };
    Ok(Some(regex.as_str().to_owned()))
}

/// Replaces the codes of strftime by what they can print. As in Docker, the other text is part of
/// the regular expression, and an unknown code matches nothing but the empty text.
fn datetime_pattern(format: &str) -> String {
    let mut parts = format.split('%');
    let mut pattern = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let mut letters = part.chars();
        pattern += match letters.next() {
            Some('a') => "(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)",
            Some('A') => "(?:Mon|Tues|Wednes|Thurs|Fri|Satur|Sun)day",
            Some('w') => "[0-6]",
            Some('d') => "(?:0[1-9]|[12][0-9]|3[01])",
            Some('b') => "(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)",
            Some('B') => {
                "(?:(?:Jan|Febr)uary|March|April|May|June|July|August|(?:Septem|Octo|Novem|Decem)ber)"
            }
            Some('m') => "(?:0[1-9]|1[0-2])",
            Some('Y') => "[0-9]{4}",
            Some('y') => "[0-9]{2}",
            Some('H') => "(?:[01][0-9]|2[0-3])",
            Some('I') => "(?:0[0-9]|1[0-2])",
            Some('p') => "[AP]M",
            Some('M' | 'S') => "[0-5][0-9]",
            Some('f') => "[0-9]{6}",
            Some('L') => r"\.[0-9]{3}",
            Some('z') => "[+-][0-9]{4}",
            Some('Z') => "[A-Z]{1,4}T",
            Some('j') => "[0-3][0-9]{2}",
            Some(_) | None => "",
        };
        pattern += letters.as_str();
    }
    pattern
}
