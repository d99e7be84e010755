//! One log line as a line of JSON, the way Docker's json-file driver writes it:
//! `{"log":"text\n","stream":"stdout","attrs":{"tag":"web"},"time":"2026-01-02T03:04:05.678Z"}`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swarm_executor_base::sys::time;

use super::{LogLine, LogSource};

#[derive(Serialize, Deserialize)]
struct Record<'a> {
    #[serde(borrow)]
    log: Cow<'a, str>,
    stream: LogSource,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    attrs: Cow<'a, BTreeMap<String, String>>,
    #[serde(borrow)]
    time: Cow<'a, str>,
}

/// Appends the record and a newline to `buffer`. `time` is in RFC 3339. Bytes that are not UTF-8
/// become U+FFFD, as in Docker.
pub(crate) fn encode(
    buffer: &mut Vec<u8>,
    source: LogSource,
    attributes: &BTreeMap<String, String>,
    time: &str,
    text: &[u8],
) {
    let record = Record {
        log: String::from_utf8_lossy(text),
        stream: source,
        attrs: Cow::Borrowed(attributes),
        time: Cow::Borrowed(time),
    };
    // Strings and a unit enum always serialise, and writing to memory does not fail.
    let json = serde_json::to_vec(&record).unwrap_or_default();
    buffer.extend_from_slice(&json);
    buffer.push(b'\n');
}

/// `None` for a line that is not a record: a write was incomplete, or the operator edited the file.
pub(crate) fn decode(line: &[u8]) -> Option<LogLine> {
    let record: Record<'_> = serde_json::from_slice(line).ok()?;
    Some(LogLine {
        source: record.stream,
        time: time::parse(&record.time)?,
        text: record.log.into_owned(),
        attributes: record.attrs.into_owned(),
    })
}

#[cfg(test)]
mod tests {
    use swarm_executor_base::Timestamp;

    use super::*;

    #[test]
    fn records_are_dockers_and_read_back() {
        let mut buffer = Vec::new();
        encode(
            &mut buffer,
            LogSource::Stderr,
            &BTreeMap::new(),
            "1970-01-01T00:00:01.5Z",
            b"a \"q\" \x01 \xff\n",
        );
        let text = String::from_utf8(buffer).unwrap();
        assert_eq!(
            text,
            "{\"log\":\"a \\\"q\\\" \\u0001 \u{fffd}\\n\",\"stream\":\"stderr\",\"time\":\"1970-01-01T00:00:01.5Z\"}\n"
        );
        let line = decode(text.as_bytes()).unwrap();
        assert_eq!(line.source, LogSource::Stderr);
        assert_eq!(line.time, Timestamp(1_500_000_000));
        assert_eq!(line.text, "a \"q\" \u{1} \u{fffd}\n");
        for torn in [
            "",
            "{",
            &text[..20],
            "{\"log\":\"x\",\"stream\":\"other\",\"time\":\"\"}",
        ] {
            assert_eq!(decode(torn.as_bytes()), None, "{torn}");
        }
    }

    #[test]
    fn attributes_are_part_of_each_record() {
        let attributes = [("tag".to_owned(), "web".to_owned())].into();
        let mut buffer = Vec::new();
        let time = "1970-01-01T00:00:01.5Z";
        encode(&mut buffer, LogSource::Stdout, &attributes, time, b"a");
        let text = String::from_utf8(buffer).unwrap();
        assert!(text.contains(r#""attrs":{"tag":"web"}"#), "{text}");
        assert_eq!(decode(text.as_bytes()).unwrap().attributes, attributes);
    }
}
