//! The `swarm.start.*` labels, which make a service's rollout wait for other services.
//!
//! | label | effect |
//! |---|---|
//! | `swarm.start.after=db:healthy,migrate:completed` | new tasks start when `db` is healthy and the job `migrate` has completed |
//! | `swarm.start.release=2026-03-01` | these services count only once they are deployed with the same value |

use alloc::{string::String, vec::Vec};
use core::fmt;

use crate::types::Labels;
pub use crate::types::START_AFTER_LABEL as AFTER;

/// How these labels begin.
pub const PREFIX: &str = "swarm.start.";
/// The label that services of one deployment share.
pub const RELEASE: &str = "swarm.start.release";
/// The action of the decision with which a rollout waits for the canaries of another service.
pub const AWAITS_TRIAL: &str = "trial";
/// The longest value of [`RELEASE`]: that of an image's tag.
const RELEASE_LENGTH: usize = 128;

/// What is waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The service's own rollout is over, and all its tasks run.
    Healthy,
    /// The job's current run has succeeded.
    Completed,
}

impl Condition {
    /// The word in the label.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Completed => "completed",
        }
    }
}

/// One entry of [`AFTER`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dependency<'l> {
    /// The service, with or without the name of the stack.
    pub name: &'l str,
    /// What it has to reach.
    pub condition: Condition,
}

impl fmt::Display for Dependency<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.name, self.condition.name())
    }
}

/// The value of a label cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidStart {
    /// An entry of [`AFTER`].
    #[error("label {AFTER}: {0:?} is neither SERVICE:healthy nor JOB:completed")]
    Entry(String),
    /// The value of [`RELEASE`].
    #[error(
        "label {RELEASE}: {0:?} is not a version of 1 to {RELEASE_LENGTH} letters, digits and characters of \"{MARKS}\""
    )]
    Release(String),
}

/// What a release may have besides letters and digits.
const MARKS: &str = "._-+:/@";

/// The services that a rollout waits for.
pub fn dependencies(labels: &Labels) -> Result<Vec<Dependency<'_>>, InvalidStart> {
    let entries = labels
        .get(AFTER)
        .into_iter()
        .flat_map(|it| swarm_go::value::list(it));
    entries
        .map(|entry| dependency(entry).ok_or_else(|| InvalidStart::Entry(entry.into())))
        .collect()
}

fn dependency(entry: &str) -> Option<Dependency<'_>> {
    let (name, condition) = entry.split_once(':')?;
    let mut known = [Condition::Healthy, Condition::Completed].into_iter();
    let condition = known.find(|it| it.name() == condition)?;
    is_word(name, "-_").then_some(Dependency { name, condition })
}

/// The deployment that a service belongs to, if it names one.
pub fn release(labels: &Labels) -> Result<Option<&str>, InvalidStart> {
    match labels.get(RELEASE) {
        Some(value) if value.len() > RELEASE_LENGTH || !is_word(value, MARKS) => {
            Err(InvalidStart::Release(value.clone()))
        }
        value => Ok(value.map(String::as_str)),
    }
}

fn is_word(text: &str, marks: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || marks.contains(letter);
    !text.is_empty() && text.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use proptest::prelude::*;

    use super::*;

    fn read(value: &str) -> Result<String, InvalidStart> {
        let labels = Labels::from([(AFTER.into(), value.into())]);
        let entries = dependencies(&labels)?;
        let entries: Vec<String> = entries.iter().map(ToString::to_string).collect();
        Ok(entries.join(","))
    }

    #[test]
    fn each_entry_has_a_name_and_a_condition() {
        assert_eq!(
            read("db:healthy, s_migrate:completed").unwrap(),
            "db:healthy,s_migrate:completed"
        );
        for entry in ["db", "db:", ":healthy", "db:started", "a b:healthy"] {
            assert_eq!(read(entry), Err(InvalidStart::Entry(entry.into())));
        }
        assert_eq!(read("db:healthy,").unwrap(), "db:healthy");
        assert_eq!(dependencies(&Labels::new()), Ok(Vec::new()));
    }

    #[test]
    fn a_release_from_an_unset_variable_is_refused() {
        for (value, is_valid) in [("1.2.3+build/4", true), ("", false), ("a b", false)] {
            let labels = Labels::from([(RELEASE.into(), value.into())]);
            assert_eq!(release(&labels).is_ok(), is_valid, "{value:?}");
        }
    }

    proptest! {
        #[test]
        fn what_is_accepted_is_read_whole(value in "(\\PC|[ab,: ]|:healthy|:completed){0,6}") {
            if let Ok(entries) = read(&value) {
                let is_separator = |it: char| it == ',' || it.is_whitespace();
                prop_assert_eq!(entries.replace(',', ""), value.replace(is_separator, ""));
            }
        }
    }
}
