//! The nodes' files of the bundle, each in the directory `nodes/HOSTNAME-ID`.

use futures::{StreamExt as _, stream};
use swarm_api::swarm::extensions::{bundle::MAX_BYTES, volume_home::hostname};
use swarm_model::{
    agent_call::{AgentRequest, DiagnosticFile, ReplyItem},
    id::NodeId,
    types::{Node, NodeState},
};
use tokio::time::Instant;

use super::{Missing, failed, within};
use crate::{Api, preconditions::check_manager};

/// Maximal size of one log. In a large swarm, the logs share half of the bundle equally.
const MAX_LOG_BYTES: usize = 1 << 20;
/// Number of nodes that are called at the same time.
const CONCURRENT_CALLS: usize = 128;

/// This node comes first. Its files need no manager.
pub(super) async fn files(api: &Api, deadline: Instant) -> Vec<DiagnosticFile> {
    let (membership, facts) = (api.swarm.membership(), api.system.facts());
    let membership = membership.await;
    let nodes = within(deadline, async {
        check_manager(&membership).map_err(failed)?;
        api.control.nodes().await.map_err(failed)
    });
    let (mut nodes, unlisted) = match nodes.await {
        Ok(nodes) => (nodes, None),
        Err(reason) => (
            Vec::new(),
            Some(DiagnosticFile::new("other nodes", Err(reason))),
        ),
    };
    let logs = nodes.len() + nodes.iter().filter(|it| it.manager.is_some()).count();
    let max_log_bytes = (MAX_BYTES / 2 / logs.max(1)).min(MAX_LOG_BYTES) as u64;
    nodes.retain(|node| node.id != membership.node_id);
    let own = within(deadline, async {
        Ok(api.system.diagnostics(max_log_bytes).await)
    });
    let name = within(deadline, async { Ok(facts.await.hostname) });
    let others = stream::iter(nodes).map(|node| async move {
        let files = within(deadline, call(api, &node, max_log_bytes)).await;
        in_directory(&hostname(&node), &node.id, files)
    });
    let others = others.buffer_unordered(CONCURRENT_CALLS).concat();
    let (own, name, others) = tokio::join!(own, name, others);
    let name = name.unwrap_or_else(|_| "self".to_owned());
    let mut files = in_directory(&name, &membership.node_id, own);
    files.extend(others.into_iter().chain(unlisted));
    files
}

/// Hostnames need not be unique, and a node chooses its own and the names of its files.
fn in_directory(
    hostname: &str,
    id: &NodeId,
    files: Result<Vec<DiagnosticFile>, Missing>,
) -> Vec<DiagnosticFile> {
    let plain = |name: &str| {
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
        let name = name.replace(|it| !is_plain(it), "_");
        format!("{:_<1.64}", name.trim_matches(['.', '-']))
    };
    let id = id.as_str();
    let directory = format!("nodes/{}", plain(&format!("{hostname:.50}-{id:.6}")));
    let moved = |file: DiagnosticFile| DiagnosticFile {
        name: format!("{directory}/{}", plain(&file.name)),
        ..file
    };
    match files {
        Ok(files) => files.into_iter().map(moved).collect(),
        Err(reason) => vec![DiagnosticFile::new(&directory, Err(reason))],
    }
}

async fn call(api: &Api, node: &Node, max_log_bytes: u64) -> Result<Vec<DiagnosticFile>, Missing> {
    if node.status.state == NodeState::Down {
        return Err(failed("the node is down"));
    }
    let request = AgentRequest::Diagnostics { max_log_bytes };
    let reply = api.control.call_agent(&node.id, &request).await;
    let items = reply.map_err(failed)?;

    let mut files: Vec<DiagnosticFile> = Vec::new();
    for item in items {
        let ReplyItem::Diagnostic(part) = item else {
            continue;
        };
        match files.last_mut().filter(|file| file.name == part.name) {
            Some(file) => file.text += &part.text,
            None => files.push(part),
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_that_a_node_chooses_leaves_its_directory() {
        let file = |name| DiagnosticFile::new(name, Ok::<_, Missing>(String::new()));
        let files = ["agent.log", "../../x", ".."].map(file).into();
        let files = in_directory("../a b", &NodeId::default(), Ok(files));
        let names: Vec<_> = files.iter().map(|file| file.name.as_str()).collect();
        let expected = ["agent.log", "_.._x", "_"].map(|name| format!("nodes/_a_b/{name}"));
        assert_eq!(names, expected);
    }
}
