//! What the reader of a log has got so far. When an agent is restarted it gets the subscription
//! again and sends its output from the beginning; the reader is to miss nothing and to see nothing
//! twice.

use std::collections::BTreeMap;

use swarm_model::{
    id::{NodeId, TaskId},
    logs::query::LogQuery,
    time::Timestamp,
};
use swarm_proto::client::logs::LogMessage;

/// The delivered output of all tasks.
#[derive(Debug, Default)]
pub(super) struct Progress {
    tasks: BTreeMap<TaskId, Delivered>,
}

/// The end of the delivered output of one task. Lines of a task arrive in the order of their times;
/// several can have the same.
#[derive(Clone, Debug)]
struct Delivered {
    node: NodeId,
    last: Timestamp,
    /// Delivered lines with the time `last`.
    lines: u64,
    /// While output is repeated: how many lines with the time `last` are still to be left out.
    repeated: Option<u64>,
}

impl Progress {
    /// Removes the lines that the reader has got before, and notes the others.
    pub(super) fn take(&mut self, messages: &mut Vec<LogMessage>) {
        messages.retain(|message| {
            let delivered = self.tasks.entry(message.task.clone());
            let delivered = delivered.or_insert_with(|| Delivered {
                node: message.node.clone(),
                last: message.timestamp,
                lines: 0,
                repeated: None,
            });
            delivered.is_new(message.timestamp)
        });
    }

    /// What to request of a node whose agent listens again: the output since the last line of any
    /// of its tasks. Without such a line, the output since the request was `opened`.
    pub(super) fn resume(
        &mut self,
        node: &NodeId,
        options: &LogQuery,
        opened: Timestamp,
    ) -> LogQuery {
        let mut since = None;
        for delivered in self.tasks.values_mut().filter(|task| task.node == *node) {
            delivered.repeated = Some(delivered.lines);
            let earliest: Timestamp = since.unwrap_or(delivered.last);
            since = Some(earliest.min(delivered.last));
        }
        LogQuery {
            tail: None,
            since: options.since.max(since.unwrap_or(opened)),
            ..options.clone()
        }
    }
}

impl Delivered {
    /// Whether a line with this time is new to the reader.
    fn is_new(&mut self, time: Timestamp) -> bool {
        if let Some(left) = &mut self.repeated {
            if time < self.last {
                return false;
            }
            if time == self.last && *left > 0 {
                *left -= 1;
                return false;
            }
            self.repeated = None;
        }
        if time == self.last {
            self.lines += 1;
        } else {
            (self.last, self.lines) = (time, 1);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::{id::ID_LEN, logs::query::LogSource};

    use super::*;

    fn id<T: std::str::FromStr<Err: std::fmt::Debug>>(letter: &str) -> T {
        letter.repeat(ID_LEN).parse().unwrap()
    }

    fn line(task: &str, time: u64, text: &str) -> LogMessage {
        LogMessage {
            service: id("s"),
            task: id(task),
            node: id("n"),
            timestamp: Timestamp(time),
            stream: LogSource::Stdout,
            data: text.as_bytes().to_vec(),
            attributes: BTreeMap::new(),
        }
    }

    fn taken(progress: &mut Progress, lines: &[(&str, u64, &str)]) -> String {
        let lines = lines.iter();
        let mut messages: Vec<LogMessage> = lines
            .map(|(task, time, text)| line(task, *time, text))
            .collect();
        progress.take(&mut messages);
        let texts = messages.iter().map(|message| message.data.clone());
        String::from_utf8(texts.collect::<Vec<_>>().concat()).unwrap()
    }

    #[test]
    fn a_restarted_agent_repeats_and_leaves_out_nothing() {
        let mut progress = Progress::default();
        let before = [("a", 1, "1"), ("b", 2, "2"), ("a", 3, "3"), ("a", 3, "4")];
        assert_eq!(taken(&mut progress, &before), "1234");
        let options = LogQuery {
            follow: true,
            tail: Some(2),
            ..LogQuery::default()
        };
        let query = progress.resume(&id("n"), &options, Timestamp(9));
        assert_eq!((query.tail, query.since), (None, Timestamp(2)));
        let again = [
            ("b", 2, "2"),
            ("a", 3, "3"),
            ("a", 3, "4"),
            ("a", 3, "5"),
            ("b", 2, "6"),
            ("a", 7, "7"),
        ];
        assert_eq!(taken(&mut progress, &again), "567");
        // Later lines may be as old as the others, if the clock was set back.
        assert_eq!(taken(&mut progress, &[("a", 1, "8")]), "8");
    }

    #[test]
    fn a_node_that_has_sent_nothing_resumes_with_new_output() {
        let options = LogQuery {
            tail: Some(0),
            ..LogQuery::default()
        };
        let query = Progress::default().resume(&id("n"), &options, Timestamp(9));
        assert_eq!((query.tail, query.since), (None, Timestamp(9)));
    }
}
