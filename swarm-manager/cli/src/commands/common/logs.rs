//! Log streams: splits them into stdout and stderr, and puts the task's name in front of each line.

use std::collections::BTreeMap;

use hyper::Response;
use hyper::body::Incoming;
use percent_encoding::percent_decode_str;
use swarm_api::logs::{FrameDecoder, LogSource};
use swarm_api::swarm::task::Task;

use super::resolve::Names;
use crate::app::App;
use crate::client::stream::next_chunk;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::text::short_id;
use crate::values::since;

const SINCE_HELP: &str = "Show logs since timestamp (e.g. \"2013-01-02T13:23:37Z\") or relative (e.g. \"42m\" for 42 minutes)";

/// The flags of container and service logs alike.
pub(crate) fn flags() -> Vec<Flag> {
    vec![
        flag("follow", Kind::Bool, "Follow log output").short('f'),
        flag("since", Kind::Text, SINCE_HELP),
        flag("timestamps", Kind::Bool, "Show timestamps").short('t'),
        flag("details", Kind::Bool, "Show extra details provided to logs"),
        flag(
            "tail",
            Kind::Text,
            "Number of lines to show from the end of the logs",
        )
        .short('n')
        .default("all"),
    ]
}

/// Requests the log at `path`. `details` asks for the labels of each line's origin.
pub(crate) async fn request(
    app: &App,
    matches: &Matches,
    path: &str,
    details: bool,
) -> Result<Response<Incoming>, CliError> {
    let moment = |bound: &str| match matches.text(bound) {
        "" => Ok(String::new()),
        given => since::parse(given, app.now(), &app.terminal.zone).ok_or_else(|| {
            CliError::refused(format!(
                "invalid value for {bound:?}: failed to parse value as time or duration: {given:?}"
            ))
        }),
    };
    let query = [
        ("stdout", "1"),
        ("stderr", "1"),
        ("since", &moment("since")?),
        ("until", &moment("until")?),
        ("timestamps", matches.one("timestamps")),
        ("follow", matches.one("follow")),
        ("details", if details { "1" } else { "" }),
        ("tail", matches.text("tail")),
    ];
    app.client.stream(path, &query).await
}

/// Copies a stream without frames (a task with a terminal) to standard output.
pub(crate) async fn copy_raw(app: &mut App, response: Response<Incoming>) -> Outcome {
    let mut body = response.into_body();
    while let Some(data) = next_chunk(&mut body).await? {
        app.terminal.write(LogSource::Stdout, &data)?;
    }
    Ok(())
}

/// Prints the payloads of a framed stream, each with its prefix.
pub(crate) async fn copy_framed(
    app: &mut App,
    response: Response<Incoming>,
    mut prefix: Option<Prefix>,
) -> Outcome {
    let mut body = response.into_body();
    let mut decoder = FrameDecoder::default();
    while let Some(data) = next_chunk(&mut body).await? {
        decoder.push(&data);
        while let Some((source, payload)) = decoder.next_frame()? {
            let shown = match &mut prefix {
                Some(prefix) => prefix
                    .apply(app, &String::from_utf8_lossy(&payload))
                    .await?
                    .into(),
                None => payload,
            };
            app.terminal.write(source, &shown)?;
        }
    }
    Ok(())
}

/// Puts `service.slot.task@node    | ` in front of service log lines.
#[derive(Debug)]
pub(crate) struct Prefix {
    pub(crate) names: Names,
    pub(crate) timestamps: bool,
    pub(crate) details: bool,
    pub(crate) task_ids: bool,
    pub(crate) trunc: bool,
    /// The width of the longest slot number.
    pub(crate) width: usize,
    pub(crate) known: BTreeMap<[String; 3], String>,
}

impl Prefix {
    async fn apply(&mut self, app: &App, line: &str) -> Result<String, CliError> {
        let parts = split_line(line, self.timestamps);
        let (stamp, context, message) = parts
            .ok_or_else(|| CliError::refused(format!("invalid context in log message: {line}")))?;
        let mut details = parse_details(context);
        let mut take = |what: &str| {
            let key = format!("com.docker.swarm.{what}.id");
            let missing = || CliError::refused(format!("missing {what} id in details: {context}"));
            details.remove(&key).ok_or_else(missing)
        };
        let ids = [take("node")?, take("service")?, take("task")?];
        let name = if let Some(name) = self.known.get(&ids) {
            name.clone()
        } else {
            let name = self.name(app, &ids).await?;
            self.known.insert(ids, name.clone());
            name
        };
        let mut shown = String::new();
        if let Some(stamp) = stamp {
            shown.push_str(stamp);
            shown.push(' ');
        }
        shown.push_str(&name);
        shown.push_str("    | ");
        if self.details {
            let pairs: Vec<String> = details.iter().map(|(k, v)| format!("{k}={v}")).collect();
            shown.push_str(&pairs.join(","));
            shown.push(' ');
        }
        shown.push_str(message);
        Ok(shown)
    }

    async fn name(
        &mut self,
        app: &App,
        [node, service, task]: &[String; 3],
    ) -> Result<String, CliError> {
        let node = self.names.node(app, node).await;
        let service = self.names.service(app, service).await;
        let task: Task = app.client.get(&format!("/tasks/{task}"), &[]).await?;
        let slot = task.slot.to_string();
        let mut name = format!("{service}.{slot}");
        if self.task_ids {
            name.push('.');
            name.push_str(if self.trunc {
                short_id(&task.id)
            } else {
                &task.id
            });
        }
        let padding = " ".repeat(self.width.saturating_sub(slot.len()));
        Ok(format!("{name}@{node}{padding}"))
    }
}

/// Splits a line into its stamp (when asked for), details and message.
fn split_line(line: &str, timestamps: bool) -> Option<(Option<&str>, &str, &str)> {
    let (stamp, rest) = if timestamps {
        let (stamp, rest) = line.split_once(' ')?;
        (Some(stamp), rest)
    } else {
        (None, line)
    };
    let (details, message) = rest.split_once(' ')?;
    Some((stamp, details, message))
}

/// `k=v,k=v` with percent-encoded keys and values.
fn parse_details(text: &str) -> BTreeMap<String, String> {
    let pair = |part: &str| {
        let (key, value) = part.split_once('=')?;
        Some((unescape(key), unescape(value)))
    };
    text.split(',').filter_map(pair).collect()
}

fn unescape(text: &str) -> String {
    let text = text.replace('+', " ");
    percent_decode_str(&text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_split_into_stamp_details_message() {
        assert_eq!(
            split_line("a=1 hello world\n", false),
            Some((None, "a=1", "hello world\n"))
        );
        assert_eq!(
            split_line("T a=1 x\n", true),
            Some((Some("T"), "a=1", "x\n"))
        );
        assert_eq!(split_line("x", false), None);
        let details = parse_details("a.b=c%2Fd,e=f%20g");
        assert_eq!(details["a.b"], "c/d");
        assert_eq!(details["e"], "f g");
    }
}
