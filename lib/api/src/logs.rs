//! Log streams: the options of a request, the frames of the multiplexed stream, and the prefix of a
//! line.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
pub use swarm_model::logs::query::{LogQuery, LogSource};
use swarm_model::{
    id::{NodeId, ServiceId, TaskId},
    time::Timestamp,
};

use crate::{
    HttpError,
    json::{parse_timestamp, rfc3339_fixed},
};

/// Content type of a stream with frames.
pub const MULTIPLEXED: &str = "application/vnd.docker.multiplexed-stream";
/// Content type of a terminal's stream, which has no frames.
pub const RAW: &str = "application/vnd.docker.raw-stream";
/// What is escaped in a query: everything but the unreserved characters of RFC 3986.
pub const UNRESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
/// Length of a frame's header in bytes.
const HEADER_LEN: usize = 8;

/// The options of a log request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogOptions {
    /// Which lines.
    pub query: LogQuery,
    /// Whether each line begins with its time.
    pub timestamps: bool,
    /// Whether each line begins with its attributes.
    pub details: bool,
}

/// The origin of a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogOrigin {
    /// The node that ran the task.
    pub node: NodeId,
    /// The service.
    pub service: ServiceId,
    /// The task.
    pub task: TaskId,
}

/// A line, or a part of a very long one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// When the line was written.
    pub timestamp: Timestamp,
    /// The stream that it was written to.
    pub source: LogSource,
    /// The line with its newline.
    pub data: Vec<u8>,
    /// The task that wrote it. `None` in the log of a single container.
    pub origin: Option<LogOrigin>,
    /// Attributes that the log driver recorded.
    pub attributes: BTreeMap<String, String>,
}

/// Parses a boolean parameter like Docker: it is false if it is missing or has one of these values,
/// and true otherwise.
pub fn flag(query: &BTreeMap<String, String>, name: &str) -> bool {
    query.get(name).is_some_and(|value| {
        !matches!(
            value.trim().to_ascii_lowercase().as_str(),
            "" | "0" | "no" | "false" | "none"
        )
    })
}

/// Parses a parameter with a Unix timestamp. A missing one is zero.
pub fn time(query: &BTreeMap<String, String>, name: &'static str) -> Result<Timestamp, HttpError> {
    let text = query.get(name).map_or("", String::as_str);
    parse_timestamp(text).ok_or_else(|| HttpError::invalid_value(name, text))
}

impl LogOptions {
    /// Parses the query parameters. `swarm` is true for the log of a service or task, and false for
    /// a container's.
    pub fn from_query(query: &BTreeMap<String, String>, swarm: bool) -> Result<Self, HttpError> {
        let lines = LogQuery {
            stdout: flag(query, "stdout"),
            stderr: flag(query, "stderr"),
            follow: flag(query, "follow"),
            since: time(query, "since")?,
            until: time(query, "until")?,
            tail: tail(query.get("tail").map_or("", String::as_str), swarm)?,
        };
        if lines.stdout || lines.stderr {
            Ok(Self {
                query: lines,
                timestamps: flag(query, "timestamps"),
                details: flag(query, "details"),
            })
        } else {
            Err(HttpError::new(
                if swarm { 500 } else { 400 },
                "Bad parameters: you must choose at least one stream",
            ))
        }
    }

    /// Formats a line for the client. It gets a frame unless it comes from a terminal.
    pub fn encode(&self, line: &LogLine, terminal: bool) -> Vec<u8> {
        let mut text = Vec::with_capacity(line.data.len() + 64);
        if self.timestamps {
            text.extend_from_slice(rfc3339_fixed(line.timestamp).as_bytes());
            text.push(b' ');
        }
        if self.details {
            text.extend_from_slice(details(line).as_bytes());
            text.push(b' ');
        }
        text.extend_from_slice(&line.data);
        if terminal {
            text
        } else {
            frame(line.source, &text)
        }
    }
}

/// Parses the number of lines. `None` means all. Only for a container's log, Docker accepts any
/// other text as "all".
fn tail(text: &str, swarm: bool) -> Result<Option<u64>, HttpError> {
    match text.parse::<i64>() {
        _ if text.is_empty() || text == "all" => Ok(None),
        Ok(lines) if lines < 0 && swarm => {
            Err(HttpError::invalid("negative tail values not supported"))
        }
        Ok(lines) => Ok(u64::try_from(lines).ok()),
        Err(_) if swarm => Err(HttpError::invalid(
            "tail value must be a positive integer or \"all\"",
        )),
        Err(_) => Ok(None),
    }
}

/// Formats the attributes of a line: `k=v` pairs separated by commas, with keys and values escaped
/// as in a query.
fn details(line: &LogLine) -> String {
    let mut attributes = line.attributes.clone();
    if let Some(origin) = &line.origin {
        for (key, value) in [
            ("com.docker.swarm.node.id", origin.node.as_str()),
            ("com.docker.swarm.service.id", origin.service.as_str()),
            ("com.docker.swarm.task.id", origin.task.as_str()),
        ] {
            attributes.insert(key.to_owned(), value.to_owned());
        }
    }
    let pair = |(key, value): (&String, &String)| format!("{}={}", escape(key), escape(value));
    attributes.iter().map(pair).collect::<Vec<_>>().join(",")
}

/// Escapes a text like Go's `url.QueryEscape`.
fn escape(text: &str) -> String {
    let escaped = utf8_percent_encode(text, UNRESERVED).to_string();
    escaped.replace("%20", "+")
}

/// Formats the error that ends a log, with Docker's message. It is no line of a task, and has a
/// stream of its own.
pub fn encode_error(reason: &str, terminal: bool) -> Vec<u8> {
    let text = format!("Error grabbing logs: {reason}\n").into_bytes();
    if terminal {
        text
    } else {
        numbered_frame(3, &text)
    }
}

/// Makes a frame of a line.
pub fn frame(source: LogSource, payload: &[u8]) -> Vec<u8> {
    let number = match source {
        LogSource::Stdout => 1,
        LogSource::Stderr => 2,
    };
    numbered_frame(number, payload)
}

/// Makes a frame: the stream's number, three zero bytes, the length in network byte order, and the
/// payload.
fn numbered_frame(number: u8, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("log lines are split far below 4 GiB");
    let mut bytes = Vec::with_capacity(HEADER_LEN + payload.len());
    bytes.extend_from_slice(&[number, 0, 0, 0]);
    bytes.extend_from_slice(&length.to_be_bytes());
    bytes.extend_from_slice(payload);
    bytes
}

/// The end of a stream of frames that is not the end of the log. The messages are those of Docker's
/// client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadStream {
    /// The header of a frame has an unknown stream number.
    #[error("unrecognized input header: {0}")]
    Header(u8),
    /// The engine sends an error instead of further lines.
    #[error("error from daemon in stream: {0}")]
    Failed(String),
}

/// Decodes a stream of frames that arrives in chunks of any size.
#[derive(Clone, Debug, Default)]
pub struct FrameDecoder {
    pending: Vec<u8>,
}

impl FrameDecoder {
    /// Adds received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.pending.extend_from_slice(bytes);
    }

    /// The next complete frame, if there is one.
    pub fn next_frame(&mut self) -> Result<Option<(LogSource, Vec<u8>)>, BadStream> {
        let Some((header, rest)) = self.pending.split_first_chunk::<HEADER_LEN>() else {
            return Ok(None);
        };
        let [number, _, _, _, length @ ..] = *header;
        let source = match number {
            0 | 1 => Some(LogSource::Stdout),
            2 => Some(LogSource::Stderr),
            3 => None,
            number => return Err(BadStream::Header(number)),
        };
        let length = u32::from_be_bytes(length) as usize;
        let Some(payload) = rest.get(..length).map(<[u8]>::to_vec) else {
            return Ok(None);
        };
        self.pending.drain(..HEADER_LEN + length);
        match source {
            Some(source) => Ok(Some((source, payload))),
            None => Err(BadStream::Failed(
                String::from_utf8_lossy(&payload).into_owned(),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line() -> LogLine {
        LogLine {
            timestamp: Timestamp(1_795_359_157_500_000_000),
            source: LogSource::Stderr,
            data: b"hello\n".to_vec(),
            origin: Some(LogOrigin {
                node: "aaaaaaaaaaaaaaaaaaaaaaaaa".parse().unwrap(),
                service: "bbbbbbbbbbbbbbbbbbbbbbbbb".parse().unwrap(),
                task: "ccccccccccccccccccccccccc".parse().unwrap(),
            }),
            attributes: BTreeMap::from([("a b".to_owned(), "c/d".to_owned())]),
        }
    }

    #[test]
    fn a_line_has_the_requested_prefixes() {
        let options = LogOptions {
            timestamps: true,
            details: true,
            ..LogOptions::default()
        };
        let text = String::from_utf8(options.encode(&line(), true)).unwrap();
        assert_eq!(
            text,
            "2026-11-22T14:52:37.500000000Z a+b=c%2Fd,com.docker.swarm.node.id=aaaaaaaaaaaaaaaaaaaaaaaaa,\
             com.docker.swarm.service.id=bbbbbbbbbbbbbbbbbbbbbbbbb,com.docker.swarm.task.id=ccccccccccccccccccccccccc hello\n"
        );
        let framed = LogOptions::default().encode(&line(), false);
        assert_eq!(framed, b"\x02\0\0\0\0\0\0\x06hello\n");
        let error = encode_error("why", false);
        assert_eq!(error, b"\x03\0\0\0\0\0\0\x19Error grabbing logs: why\n");
    }

    #[test]
    fn frames_are_decoded_from_chunks_of_any_size() {
        let mut wire = frame(LogSource::Stdout, b"one\n");
        wire.extend(frame(LogSource::Stderr, b""));
        wire.extend(frame(LogSource::Stderr, b"two\n"));
        for cut in 0..=wire.len() {
            let mut decoder = FrameDecoder::default();
            let mut frames = Vec::new();
            for part in [&wire[..cut], &wire[cut..]] {
                decoder.push(part);
                while let Some(frame) = decoder.next_frame().unwrap() {
                    frames.push(frame);
                }
            }
            let expected: Vec<(LogSource, Vec<u8>)> = vec![
                (LogSource::Stdout, b"one\n".to_vec()),
                (LogSource::Stderr, Vec::new()),
                (LogSource::Stderr, b"two\n".to_vec()),
            ];
            assert_eq!(frames, expected, "cut at {cut}");
        }
        for (wire, error) in [
            (&b"HTTP/1.1"[..], "unrecognized input header: 72"),
            (b"\x03\0\0\0\0\0\0\x02no", "error from daemon in stream: no"),
        ] {
            let mut decoder = FrameDecoder::default();
            decoder.push(wire);
            assert_eq!(decoder.next_frame().unwrap_err().to_string(), error);
        }
    }

    #[test]
    fn log_parameters_are_parsed_like_dockers() {
        let query = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            pairs
                .iter()
                .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
                .collect()
        };
        let options = LogOptions::from_query(
            &query(&[
                ("stdout", "1"),
                ("stderr", "false"),
                ("tail", "2"),
                ("since", "5"),
            ]),
            true,
        )
        .unwrap();
        let lines = options.query;
        assert_eq!(
            (lines.stdout, lines.stderr, lines.tail),
            (true, false, Some(2))
        );
        assert_eq!(lines.since, Timestamp(5_000_000_000));
        assert!(!lines.wants(LogSource::Stderr, line().timestamp));
        let all =
            LogOptions::from_query(&query(&[("stderr", "1"), ("tail", "all")]), true).unwrap();
        assert_eq!(all.query.tail, None);
        let tail = |lines, swarm| {
            LogOptions::from_query(&query(&[("stderr", "1"), ("tail", lines)]), swarm)
                .map(|options| options.query.tail)
                .map_err(|refusal| refusal.to_string())
        };
        assert_eq!(
            tail("foo", true).unwrap_err(),
            "tail value must be a positive integer or \"all\""
        );
        assert_eq!(
            tail("-3", true).unwrap_err(),
            "negative tail values not supported"
        );
        assert_eq!(
            (tail("foo", false), tail("-3", false)),
            (Ok(None), Ok(None))
        );
        assert!(all.query.wants(LogSource::Stderr, line().timestamp));
        assert_eq!(
            LogOptions::from_query(&query(&[]), true)
                .unwrap_err()
                .status(),
            500
        );
        assert_eq!(
            LogOptions::from_query(&query(&[]), false)
                .unwrap_err()
                .status(),
            400
        );
    }
}
