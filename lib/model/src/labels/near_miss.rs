//! The labels that an unknown name may stand for. Other tools use `swarm.` too, so names are
//! compared word by word: `swarm.node.wiat` is near `swarm.node.wait`, unlike `swarm.node.name`.

use alloc::vec::Vec;

use super::{
    cron, policy, rebalance, sleep, start,
    table::{LABELS, Label},
    traffic,
};
use crate::{
    devices,
    spelling::{distance, is_within},
};

/// Words with this many equal letters at their start are forms of one: `policy`, `policies`.
const STEM: usize = 5;

/// The prefixes that no other tool is known to use.
const FAMILIES: [&str; 7] = [
    cron::PREFIX,
    devices::PREFIX,
    policy::PREFIX,
    rebalance::LABEL,
    sleep::PREFIX,
    start::PREFIX,
    traffic::PREFIX,
];

/// The label that a name is a misspelling of.
pub(super) fn nearest(name: &str) -> Option<&'static Label> {
    let lower = name.to_ascii_lowercase();
    let near = of_users().filter(|label| is_near(name, label));
    near.min_by_key(|label| distance(lower.get(..label.name.len()).unwrap_or(&lower), label.name))
}

/// The labels under the prefix of a name, if that is one of [`FAMILIES`].
pub(super) fn family(name: &str) -> Vec<&'static Label> {
    let is_its = |prefix: &&str| {
        let mut given = words(name);
        words(prefix).all(|known| given.next().is_some_and(|word| is_like(word, known, 1)))
    };
    let prefix = FAMILIES.into_iter().find(is_its);
    let is_under = |label: &&Label| prefix.is_some_and(|it| label.name.starts_with(it));
    of_users().filter(is_under).collect()
}

fn of_users() -> impl Iterator<Item = &'static Label> {
    LABELS.iter().filter(|label| label.value.is_some())
}

fn is_near(name: &str, label: &Label) -> bool {
    let letters = |name| {
        words(name)
            .flat_map(str::bytes)
            .map(|it| it.to_ascii_lowercase())
    };
    let mut given = words(name);
    let mut known = words(label.name);
    let starts_alike =
        known.all(|known| (given.next()).is_some_and(|word| is_like(word, known, known.len() / 3)));
    // A suffix has further words; `swarm.traffic.allow-list` has one, too.
    (starts_alike && (given.next().is_none() || !label.suffix.is_empty()))
        || letters(name).eq(letters(label.name))
}

fn words(name: &str) -> impl Iterator<Item = &str> {
    let parts = name.split(|letter: char| !letter.is_alphanumeric());
    parts.filter(|word| !word.is_empty())
}

fn is_like(word: &str, known: &str, edits: usize) -> bool {
    let stems = word.get(..STEM).zip(known.get(..STEM));
    is_within(edits, word, known) || stems.is_some_and(|(a, b)| a.eq_ignore_ascii_case(b))
}
