//! The rows of the benchmark, with their baselines and targets.

use anyhow::{Result, ensure};

pub(super) const OURS: &str = "ours";
/// The baselines' columns, each with its set of hosts.
pub(super) const PEERS: [(&str, &str); 4] = [
    ("veth", "plain"),
    ("routed veth", "plain"),
    ("bare IPVS", "ipvs"),
    ("Docker", "docker"),
];
const TCP: &str = "request quiet connection download";

/// Our path, its modes, and the path of each of [`PEERS`] that has one. The order is that of the
/// counting: the last four add services, `vip-packet` takes a task out of the flow cache, and
/// `mesh-dsr` changes the link between the nodes.
#[rustfmt::skip]
const PATHS: [(&str, &str, [&str; 4]); 13] = [
    ("vip",         TCP,                ["pair", "", "vip", "vip"]),
    ("vip-local",   TCP,                ["pair", "", "vip-local", "vip-local"]),
    ("mesh-local",  TCP,                ["pair", "router", "mesh-local", "mesh-local"]),
    ("mesh-remote", TCP,                ["pair", "router", "mesh-remote", "mesh-remote"]),
    ("task",        TCP,                ["pair", "", "", "task"]),
    ("outbound",    TCP,                ["pair", "router", "", "outbound"]),
    ("vip-frames",  "download",         ["pair-frames", "", "vip-frames", "vip-frames"]),
    ("vip",         "datagram many",    ["pair", "", "vip", "vip"]),
    ("mesh-remote", "many",             ["pair", "", "mesh-remote", "mesh-remote"]),
    ("vip-packet",  TCP,                ["pair", "", "vip", "vip"]),
    ("mesh-udp",    "datagram",         ["pair", "router", "mesh-udp", "mesh-udp"]),
    ("encrypted",   "request download", ["pair", "", "", "encrypted"]),
    ("mesh-dsr",    TCP,                ["pair", "router", "mesh-remote", "mesh-remote"]),
];

#[derive(Debug)]
pub(super) struct Row {
    pub(super) path: &'static str,
    pub(super) mode: &'static str,
    /// The path of each of [`PEERS`] that is counted.
    pub(super) peers: [Option<&'static str>; 4],
}

impl Row {
    pub(super) fn name(&self) -> String {
        format!("{}/{}", self.path, self.mode)
    }

    /// The set of hosts and the path of each figure.
    pub(super) fn cells(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let peers = PEERS.into_iter().zip(self.peers);
        let peers = peers.filter_map(|((_, set), path)| Some((set, path?)));
        [(OURS, self.path)].into_iter().chain(peers)
    }

    /// The target for our count.
    pub(super) fn most_instructions(&self) -> Option<f64> {
        match (self.path, self.mode) {
            ("vip", "request") => Some(32_500.0),
            ("vip", "quiet") => Some(48_000.0),
            ("vip", "connection") => Some(185_000.0),
            ("outbound", "quiet") => Some(41_000.0),
            ("encrypted", "download") => Some(42e6),
            _ => None,
        }
    }

    /// The target for Docker's count over ours.
    pub(super) fn least_lead(&self) -> Option<f64> {
        let is_balanced = self.path.starts_with("vip") || self.path.starts_with("mesh");
        (is_balanced && ["request", "quiet", "connection"].contains(&self.mode)).then_some(2.3)
    }

    fn is_named(&self, word: &str) -> bool {
        [self.path, self.mode, &self.name()].contains(&word)
    }
}

/// The rows that one of `words` names, or all if there is no word.
pub(super) fn selected(words: &[String], has_peers: bool) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (path, modes, peers) in PATHS {
        let peers = peers.map(|path| (has_peers && !path.is_empty()).then_some(path));
        rows.extend(modes.split(' ').map(|mode| Row { path, mode, peers }));
    }
    for word in words {
        ensure!(
            rows.iter().any(|row| row.is_named(word)),
            "--rows: {word} names none of {}",
            rows.iter().map(Row::name).collect::<Vec<_>>().join(", ")
        );
    }
    rows.retain(|row| words.is_empty() || words.iter().any(|word| row.is_named(word)));
    Ok(rows)
}
