//! What is shown while a command waits for the nodes to move to a new root certificate, and when
//! the waiting ends.

use sha2::{Digest as _, Sha256};
use swarm_api::swarm::{
    cluster::Swarm,
    node::{Node, TlsInfo},
};

use super::{Line, Verdict};

const DIGEST: &str = "desired root digest";
const CERTIFICATES: &str = "  rotated TLS certificates";
/// Docker pads the text of this line by one space, so that its bar stands below that of the line
/// above.
const ROOTS: &str = "  rotated CA certificates";

/// The lines before the first poll.
pub(crate) fn begin() -> Vec<Line> {
    vec![
        Line::new(DIGEST, ""),
        Line::new(CERTIFICATES, ""),
        Line::new(ROOTS, " "),
    ]
}

/// The lines after a poll of the cluster and its nodes, and whether the rotation is over.
pub(crate) fn poll(swarm: &Swarm, nodes: &[Node]) -> (Vec<Line>, Verdict) {
    let wanted = &swarm.info.tls_info;
    let count = |same: fn(&TlsInfo, &TlsInfo) -> bool| {
        let reported = nodes.iter().map(|node| &node.description.tls_info);
        reported.filter(|reported| same(reported, wanted)).count()
    };
    let certificates = count(has_same_issuer);
    let settled = certificates == nodes.len() && !swarm.info.root_rotation_in_progress;
    // Nodes drop the old root only after every certificate has been replaced.
    let roots = if settled {
        count(|a, b| a.trust_root == b.trust_root)
    } else {
        0
    };
    let digest = hex::encode(Sha256::digest(&wanted.trust_root));
    let lines = vec![
        Line::new(DIGEST, format!("sha256:{digest}")),
        counted(CERTIFICATES, certificates, nodes.len()),
        counted(ROOTS, roots, nodes.len()),
    ];
    let done = settled && roots == nodes.len();
    let verdict = if done {
        Verdict::Done
    } else {
        Verdict::Continue
    };
    (lines, verdict)
}

/// The nodes that the present phase of the rotation waits for.
pub(crate) fn awaited<'n>(swarm: &Swarm, nodes: &'n [Node]) -> impl Iterator<Item = &'n Node> {
    nodes.iter().filter(|node| {
        let (reported, wanted) = (&node.description.tls_info, &swarm.info.tls_info);
        !has_same_issuer(reported, wanted)
            || (!swarm.info.root_rotation_in_progress && reported.trust_root != wanted.trust_root)
    })
}

fn has_same_issuer(a: &TlsInfo, b: &TlsInfo) -> bool {
    a.cert_issuer_public_key == b.cert_issuer_public_key
        && a.cert_issuer_subject == b.cert_issuer_subject
}

fn counted(id: &str, done: usize, all: usize) -> Line {
    let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    Line {
        bar: Some((number(done), number(all))),
        ..Line::new(id, format!("{done}/{all} nodes"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tls(root: &str, key: &str) -> TlsInfo {
        TlsInfo {
            trust_root: root.to_owned(),
            cert_issuer_subject: "s".to_owned(),
            cert_issuer_public_key: key.to_owned(),
        }
    }

    fn node(root: &str, key: &str) -> Node {
        let mut node = Node::default();
        node.description.tls_info = tls(root, key);
        node
    }

    fn swarm(root: &str, in_progress: bool) -> Swarm {
        let mut swarm = Swarm::default();
        swarm.info.tls_info = tls(root, "new");
        swarm.info.root_rotation_in_progress = in_progress;
        swarm
    }

    #[test]
    fn nodes_are_counted_and_the_end_is_seen() {
        let (during, after) = (swarm("old", true), swarm("new", false));
        let (old, half, moved) = (node("old", "old"), node("both", "new"), node("new", "new"));
        for (swarm, nodes, counts, verdict) in [
            (
                &during,
                [&old, &half],
                ["1/2 nodes", "0/2 nodes"],
                Verdict::Continue,
            ),
            (
                &during,
                [&half, &half],
                ["2/2 nodes", "0/2 nodes"],
                Verdict::Continue,
            ),
            (
                &after,
                [&half, &moved],
                ["2/2 nodes", "1/2 nodes"],
                Verdict::Continue,
            ),
            (
                &after,
                [&moved, &moved],
                ["2/2 nodes", "2/2 nodes"],
                Verdict::Done,
            ),
        ] {
            let nodes = nodes.map(Node::clone);
            let (lines, seen) = poll(swarm, &nodes);
            assert_eq!([&*lines[1].text, &*lines[2].text], counts);
            assert_eq!(seen, verdict);
            let lagging = usize::from(counts.contains(&"1/2 nodes"));
            assert_eq!(awaited(swarm, &nodes).count(), lagging);
        }
        let (lines, _) = poll(&after, &[]);
        // sha256 of "new"
        let digest = "sha256:11507a0e2f5e69d5dfa40a62a1bd7b6ee57e6bcd85c67c9b8431b36fff21c437";
        assert_eq!(lines[0].text, digest);
    }
}
