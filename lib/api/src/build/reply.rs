//! The messages of the response to `POST /build`.

use std::collections::VecDeque;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use swarm_model::image_reference::ImageReference;

use super::request::BuildRequest;

/// How many of its last messages a quiet build shows when it fails.
const KEPT_MESSAGES: usize = 1000;

/// What happens in a build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BuildEvent {
    /// Output for people.
    Text(String),
    /// One of BuildKit's status messages, in protobuf.
    Trace(Vec<u8>),
    /// The build has made the image with this ID.
    Built(String),
    /// The build has failed.
    Failed(String),
}

/// Turns the events of one build into messages.
#[derive(Debug)]
pub struct BuildReply {
    is_classic: bool,
    tags: Vec<ImageReference>,
    /// What a quiet build has not sent.
    withheld: Option<VecDeque<Value>>,
}

impl BuildReply {
    /// The reply in the form that the request asks for.
    pub fn new(request: &BuildRequest) -> Self {
        Self {
            is_classic: request.is_classic,
            tags: request.tags.clone(),
            withheld: request.quiet.then(VecDeque::new),
        }
    }

    /// The messages to send now.
    pub fn messages(&mut self, event: BuildEvent) -> Vec<Value> {
        match event {
            BuildEvent::Text(text) => self.progress(json!({ "stream": text })),
            BuildEvent::Trace(status) => {
                let status = BASE64_STANDARD.encode(status);
                self.progress(json!({"id": "moby.buildkit.trace", "aux": status}))
            }
            BuildEvent::Built(id) => self.success(&id),
            BuildEvent::Failed(reason) => {
                let withheld = self.withheld.take().into_iter().flatten();
                withheld.chain([self.failure(&reason)]).collect()
            }
        }
    }

    fn progress(&mut self, message: Value) -> Vec<Value> {
        let Some(withheld) = &mut self.withheld else {
            return vec![message];
        };
        if withheld.len() == KEPT_MESSAGES {
            withheld.pop_front();
        }
        withheld.push_back(message);
        Vec::new()
    }

    fn success(&self, id: &str) -> Vec<Value> {
        let line = |text: String| json!({ "stream": text + "\n" });
        if self.withheld.is_some() {
            return vec![line(id.to_owned())];
        }
        if !self.is_classic {
            return vec![json!({"id": "moby.image.id", "aux": {"ID": id}})];
        }
        let short: String = id.trim_start_matches("sha256:").chars().take(12).collect();
        let built = line(format!("Successfully built {short}"));
        let tagged = self.tags.iter();
        let tagged = tagged.map(|tag| line(format!("Successfully tagged {}", tag.familiar())));
        let first = [json!({"aux": {"ID": id}}), built];
        first.into_iter().chain(tagged).collect()
    }

    /// Clients of version 1 recognise a failed command by its wording, and exit with its code.
    fn failure(&self, reason: &str) -> Value {
        match failed_command(reason).filter(|_| self.is_classic) {
            None => json!({"errorDetail": {"message": reason}, "error": reason}),
            Some((command, code)) => {
                let text = format!("The command '{command}' returned a non-zero code: {code}");
                json!({"errorDetail": {"code": code, "message": text}, "error": text})
            }
        }
    }
}

/// The command and its exit code, from BuildKit's error about a step.
fn failed_command(reason: &str) -> Option<(String, u8)> {
    let (process, code) = reason.rsplit_once(" did not complete successfully: exit code: ")?;
    let quoted = process.strip_prefix("process ")?;
    // Go quotes like JSON, except for rare characters.
    let command = serde_json::from_str(quoted).unwrap_or_else(|_| quoted.to_owned());
    Some((command, code.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(is_classic: bool, quiet: bool, events: &[BuildEvent]) -> Value {
        let mut reply = BuildReply::new(&BuildRequest {
            is_classic,
            quiet,
            tags: vec![ImageReference::parse("app").unwrap()],
            ..BuildRequest::default()
        });
        let events = events.iter().cloned();
        events.flat_map(|event| reply.messages(event)).collect()
    }

    #[test]
    fn each_version_ends_with_the_image_id_in_its_own_form() {
        let id = "sha256:0123456789abcdef";
        let built = BuildEvent::Built(id.to_owned());
        let classic = [BuildEvent::Text("a".to_owned()), built.clone()];
        let expected = json!([
            {"stream": "a"},
            {"aux": {"ID": id}},
            {"stream": "Successfully built 0123456789ab\n"},
            {"stream": "Successfully tagged app:latest\n"},
        ]);
        assert_eq!(sent(true, false, &classic), expected);
        let quiet = json!([{"stream": format!("{id}\n")}]);
        assert_eq!(sent(true, true, &classic), quiet);
        let expected = json!([
            {"id": "moby.buildkit.trace", "aux": "AQ=="},
            {"id": "moby.image.id", "aux": {"ID": id}},
        ]);
        let traced = [BuildEvent::Trace(vec![1]), built];
        assert_eq!(sent(false, false, &traced), expected);
    }

    #[test]
    fn a_quiet_build_that_fails_shows_its_output_and_the_exit_code() {
        let reason = r#"process "sh -c \"a\"" did not complete successfully: exit code: 3"#;
        let events = [
            BuildEvent::Text("a".to_owned()),
            BuildEvent::Failed(reason.to_owned()),
        ];
        let text = r#"The command 'sh -c "a"' returned a non-zero code: 3"#;
        let expected = json!([
            {"stream": "a"},
            {"errorDetail": {"code": 3, "message": text}, "error": text},
        ]);
        assert_eq!(sent(true, true, &events), expected);
        assert_eq!(sent(false, false, &events)[1]["error"], reason);
    }
}
