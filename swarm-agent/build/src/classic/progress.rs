//! BuildKit's status as the text of version 1.

use std::collections::BTreeSet;

use crate::grpc::messages::StatusResponse;

const STDERR: i64 = 2;

#[derive(Default)]
pub(super) struct Progress {
    /// The digests of steps, which BuildKit reports at every change.
    announced: BTreeSet<String>,
    cached: BTreeSet<String>,
}

impl Progress {
    pub(super) fn texts(&mut self, status: StatusResponse) -> Vec<String> {
        let mut texts = Vec::new();
        for vertex in status.vertexes {
            let Some((number, instruction)) = step(&vertex.name) else {
                continue;
            };
            if vertex.started.is_some() && self.announced.insert(vertex.digest.clone()) {
                texts.push(format!("Step {number} : {instruction}\n"));
            }
            let is_reused = vertex.cached && !instruction.starts_with("FROM ");
            if is_reused && self.cached.insert(vertex.digest) {
                texts.push(" ---> Using cache\n".to_owned());
            }
        }
        for log in status.logs {
            let text = String::from_utf8_lossy(&log.text);
            texts.push(match log.stream {
                STDERR => format!("\x1b[91m{text}\x1b[0m"),
                _ => text.into_owned(),
            });
        }
        for warning in status.warnings {
            let text = String::from_utf8_lossy(&warning.text);
            texts.push(format!("[Warning] {text}\n"));
        }
        texts
    }
}

/// The number and the instruction from a name such as `[stage 2/5] RUN make`. `None` for BuildKit's
/// internal steps.
fn step(name: &str) -> Option<(&str, &str)> {
    let (label, instruction) = name.strip_prefix('[')?.split_once("] ")?;
    let number = label.rsplit(' ').next()?;
    let is_number = number.contains('/') && number.starts_with(|c: char| c.is_ascii_digit());
    is_number.then_some((number, instruction))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::messages::{Vertex, VertexLog};

    #[test]
    fn each_step_is_announced_once_and_errors_are_red() {
        let vertex = |name: &str, cached| Vertex {
            digest: name.to_owned(),
            name: name.to_owned(),
            cached,
            started: Some(prost_types::Timestamp::default()),
        };
        let log = |stream, text: &'static str| VertexLog {
            stream,
            text: text.into(),
        };
        let status = StatusResponse {
            vertexes: vec![
                vertex("[internal] load build context", false),
                vertex("[1/2] FROM a", true),
                vertex("[tools  2/12] RUN make", false),
                vertex("[tools  2/12] RUN make", true),
            ],
            logs: vec![log(1, "out\n"), log(2, "err\n")],
            warnings: Vec::new(),
        };
        let expected = [
            "Step 1/2 : FROM a\n",
            "Step 2/12 : RUN make\n",
            " ---> Using cache\n",
            "out\n",
            "\x1b[91merr\n\x1b[0m",
        ];
        assert_eq!(Progress::default().texts(status), expected);
    }
}
