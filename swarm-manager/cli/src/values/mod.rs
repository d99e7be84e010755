//! The small languages inside flag values: numbers and durations as Go reads them, sizes, ports,
//! mounts, networks. Each parser takes a text and returns a value, or Docker's error text.

use std::collections::{BTreeMap, BTreeSet};

pub(crate) mod attachment;
pub(crate) mod block_list;
pub(crate) mod check;
pub(crate) mod container;
pub(crate) mod cpus;
pub(crate) mod csv;
pub(crate) mod env_file;
pub(crate) mod file;
pub(crate) mod go;
pub(crate) mod image;
pub(crate) mod input;
pub(crate) mod mount;
pub(crate) mod publish;
pub(crate) mod shell;
pub(crate) mod since;

pub(crate) use swarm_api::container::ulimit;
pub(crate) use swarm_go::duration;

/// `key=value` texts as a map. A text without `=` has an empty value; the last text of a key wins.
pub(crate) fn pairs(texts: &[String]) -> BTreeMap<String, String> {
    let pair = |text: &String| {
        let (key, value) = text.split_once('=').unwrap_or((text, ""));
        (key.to_owned(), value.to_owned())
    };
    texts.iter().map(pair).collect()
}

/// The key of a `key=value` text.
pub(crate) fn key(text: &str) -> &str {
    text.split('=').next().unwrap_or(text)
}

/// Capabilities in the kernel's spelling: `net_admin` is `CAP_NET_ADMIN`.
pub(crate) fn capabilities_of(names: &[String]) -> BTreeSet<String> {
    let spell = |name: &String| {
        let name = name.trim().to_uppercase();
        if matches!(&*name, "ALL" | "RESET") || name.starts_with("CAP_") {
            name
        } else {
            format!("CAP_{name}")
        }
    };
    names.iter().map(spell).collect()
}

/// An entrypoint that the user has given. The API takes an empty list for the image's, and one empty
/// word for none.
pub(crate) fn entrypoint(words: Vec<String>) -> Vec<String> {
    if words.is_empty() {
        return vec![String::new()];
    }
    words
}
