//! Compares what a command printed with what the story says. Both are sequences of words, so the
//! widths of columns do not matter.
//!
//! `...` stands for any number of words. `<name>` stands for something that every run chooses
//! afresh, such as an identifier: it is the same at each place of a chapter, and two names in one
//! response stand for different things.

use std::collections::{BTreeMap, BTreeSet};

/// A short identifier, as tables have them, stands for the whole one.
const SHORT_ID: usize = 12;

/// What the names of a chapter stand for.
pub(super) type Names = BTreeMap<String, String>;

/// Whether a text is as the story says. New names are added to `names`.
pub(super) fn matches(wanted: &str, text: &str, names: &mut Names) -> bool {
    let (wanted_words, words) = (split(wanted), split(text));
    let mut found = names.clone();
    if !sequence(&wanted_words, &words, &mut found) {
        return false;
    }
    let used: BTreeSet<&str> = wanted_words
        .iter()
        .flat_map(|word| names_in(word))
        .collect();
    let values: BTreeSet<&String> = used.iter().filter_map(|name| found.get(*name)).collect();
    if values.len() < used.len() {
        return false;
    }
    *names = found;
    true
}

/// Replaces the names in a text that stand for something.
pub(super) fn fill_in(text: &str, names: &Names) -> String {
    let mut text = text.to_owned();
    for (name, value) in names {
        text = text.replace(&format!("<{name}>"), value);
    }
    text
}

fn split(text: &str) -> Vec<&str> {
    text.split_whitespace().collect()
}

fn names_in(word: &str) -> impl Iterator<Item = &str> {
    let ends = word.split('<').skip(1);
    ends.filter_map(|rest| Some(rest.split_once('>')?.0))
}

fn sequence(wanted: &[&str], words: &[&str], names: &mut Names) -> bool {
    let Some((first, rest)) = wanted.split_first() else {
        return words.is_empty();
    };
    if *first == "..." {
        return (0..=words.len()).any(|skipped| {
            let mut tried = names.clone();
            let matches = sequence(rest, &words[skipped..], &mut tried);
            if matches {
                *names = tried;
            }
            matches
        });
    }
    let Some((word, words)) = words.split_first() else {
        return false;
    };
    same_word(first, word, names) && sequence(rest, words, names)
}

fn same_word(wanted: &str, word: &str, names: &mut Names) -> bool {
    let Some((before, (name, after))) = wanted
        .split_once('<')
        .and_then(|(before, rest)| Some((before, rest.split_once('>')?)))
    else {
        return wanted == word;
    };
    let Some(rest) = word.strip_prefix(before) else {
        return false;
    };
    let next = after.split('<').next().unwrap_or_default();
    let end = if next.is_empty() {
        Some(rest.len())
    } else {
        rest.find(next)
    };
    let Some((value, rest)) = end.map(|end| rest.split_at(end)) else {
        return false;
    };
    !value.is_empty() && stands_for(name, value, names) && same_word(after, rest, names)
}

fn stands_for(name: &str, value: &str, names: &mut Names) -> bool {
    let known = names.entry(name.to_owned()).or_default();
    let is_short = |short: &str, long: &str| short.len() == SHORT_ID && long.starts_with(short);
    if known.is_empty() || is_short(known, value) {
        value.clone_into(known);
    }
    known == value || is_short(value, known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stand_for_the_same_everywhere_and_for_different_things() {
        let mut names = Names::new();
        let long = "8xcym9ew34zs0qmuxqoiqhnq4";
        assert!(matches(
            "<id>\n... done",
            &format!("{long} a b done"),
            &mut names
        ));
        assert!(matches("<id>  web.<n>", "8xcym9ew34zs web.1", &mut names));
        assert!(matches("x-<id>.", &format!("x-{long}."), &mut names));
        assert_eq!(fill_in("rm <id>", &names), format!("rm {long}"));
        assert!(!matches("<id>", "koktcwitw429", &mut names));
        assert!(!matches("<a> <b>", "host1 host1", &mut names));
        assert!(!matches("<a> done", "x y done", &mut names));
        assert!(!matches("ready", "ready now", &mut names));
        assert!(
            !names.contains_key("a"),
            "a failed comparison leaves nothing"
        );
    }
}
