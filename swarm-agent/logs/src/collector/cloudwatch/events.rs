//! Joins lines into CloudWatch's events: the pieces of a long line, and with a multiline pattern
//! the lines of one message. Pure.

use std::collections::VecDeque;

use regex::Regex;
use swarm_executor_base::Timestamp;

use crate::LogSource;
use crate::collector::protocol::Line;

/// Docker's limit: 256 KiB, less what CloudWatch counts for each event.
const MAX_EVENT_BYTES: usize = 262_144 - 26;

pub(super) struct Joiner {
    /// Matches the first line of an event.
    pattern: Option<Regex>,
    /// The beginning of a long line, for stdout and stderr.
    long_lines: [Option<Line>; 2],
    event: Option<Line>,
}

impl Joiner {
    pub(super) fn new(pattern: Option<&str>) -> Result<Self, regex::Error> {
        Ok(Self {
            pattern: pattern.map(Regex::new).transpose()?,
            long_lines: [None, None],
            event: None,
        })
    }

    pub(super) fn push(&mut self, mut line: Line, ready: &mut VecDeque<Line>) {
        let stream = usize::from(line.source == LogSource::Stderr);
        if let Some(begun) = self.long_lines[stream].take() {
            // Its other pieces may have been dropped. One byte is left for a newline.
            let is_same = begun.part.map(|part| part.id) == line.part.map(|part| part.id);
            if is_same && begun.text.len() + line.text.len() < MAX_EVENT_BYTES {
                line.text.insert_str(0, &begun.text);
            } else {
                self.push_whole(begun, ready);
            }
        }
        if line.part.is_some_and(|part| !part.is_last) {
            self.long_lines[stream] = Some(line);
        } else {
            self.push_whole(line, ready);
        }
    }

    fn push_whole(&mut self, mut line: Line, ready: &mut VecDeque<Line>) {
        let Some(pattern) = &self.pattern else {
            // CloudWatch refuses an empty event.
            return ready.extend(Some(line).filter(|line| !line.text.is_empty()));
        };
        let is_first = pattern.is_match(&line.text);
        line.text.push('\n');
        match &mut self.event {
            Some(event) if !is_first && event.text.len() + line.text.len() <= MAX_EVENT_BYTES => {
                event.text += &line.text;
            }
            event => ready.extend(event.replace(line)),
        }
    }

    /// Completes what was begun at `before` or earlier. Returns whether something remains.
    pub(super) fn release(&mut self, before: Timestamp, ready: &mut VecDeque<Line>) -> bool {
        let is_due = |line: &mut Line| line.time <= before;
        let due = self.long_lines.each_mut().map(|line| line.take_if(is_due));
        for line in due.into_iter().flatten() {
            self.push_whole(line, ready);
        }
        ready.extend(self.event.take_if(is_due));
        self.event.is_some() || self.long_lines.iter().any(Option::is_some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collector::protocol::Part;

    fn line(time: u64, text: &str, is_last: Option<bool>) -> Line {
        Line {
            source: LogSource::Stdout,
            time: Timestamp(time),
            text: text.to_owned(),
            part: is_last.map(|is_last| Part {
                id: [0; 32],
                ordinal: 1,
                is_last,
            }),
        }
    }

    #[test]
    fn an_event_ends_at_the_next_match_or_when_it_is_due() {
        let (mut joiner, mut ready) = (Joiner::new(Some("^E")).unwrap(), VecDeque::new());
        for (time, text) in (1..).zip(["x", "E1", " at", "", "E2", " at"]) {
            joiner.push(line(time, text, None), &mut ready);
        }
        assert!(joiner.release(Timestamp(4), &mut ready));
        assert!(!joiner.release(Timestamp(5), &mut ready));
        let expected = [(1, "x\n"), (2, "E1\n at\n\n"), (5, "E2\n at\n")];
        assert_eq!(ready, expected.map(|(time, text)| line(time, text, None)));
    }

    #[test]
    fn pieces_of_a_line_are_joined_up_to_the_size_of_an_event() {
        let (mut joiner, mut ready) = (Joiner::new(None).unwrap(), VecDeque::new());
        let piece = "x".repeat(16_384);
        for number in 1..=17 {
            joiner.push(line(1, &piece, Some(number == 17)), &mut ready);
        }
        joiner.push(line(2, "", None), &mut ready);
        let lengths: Vec<usize> = ready.iter().map(|event| event.text.len()).collect();
        assert_eq!(lengths, [15 * 16_384, 2 * 16_384]);
    }
}
