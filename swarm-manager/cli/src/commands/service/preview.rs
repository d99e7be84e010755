//! `service create --dry-run`: where the tasks would run, and why not elsewhere.

use swarm_api::swarm::service::ServicePreview;

use crate::format::append;

/// The text for a service with that name.
pub(super) fn text(name: &str, preview: &ServicePreview) -> String {
    let placed: u64 = preview.placed.iter().map(|node| node.tasks).sum();
    let all = placed + preview.waiting;
    let name = if name.is_empty() { "The service" } else { name };
    let mut text = format!("{name} would run {placed} of {all} tasks\n");
    let longest = preview.placed.iter().map(|node| node.node.len()).max();
    let width = longest.unwrap_or_default();
    for node in &preview.placed {
        let tasks = counted(node.tasks);
        append(
            &mut text,
            format_args!("  {:<width$}   {tasks}\n", node.node),
        );
    }
    if preview.waiting > 0 {
        let (tasks, problem) = (counted(preview.waiting), &preview.problem);
        append(&mut text, format_args!("{tasks} would wait: {problem}\n"));
    }
    if !preview.refused.is_empty() {
        text.push_str("Nodes that cannot take a further task:\n");
    }
    for refused in &preview.refused {
        let nodes = refused.nodes.join(", ");
        append(&mut text, format_args!("  {}: {nodes}\n", refused.reason));
    }
    text
}

fn counted(tasks: u64) -> String {
    let noun = if tasks == 1 { "task" } else { "tasks" };
    format!("{tasks} {noun}")
}

#[cfg(test)]
mod tests {
    use swarm_api::swarm::service::{PlacedTasks, RefusedNodes};

    use super::*;

    #[test]
    fn every_task_and_every_refused_node_is_in_the_text() {
        let placed = [("node1", 2), ("node10", 1)].map(|(node, tasks)| PlacedTasks {
            node: node.to_owned(),
            tasks,
        });
        let refused = RefusedNodes {
            reason: "insufficient resources on 2 nodes".to_owned(),
            nodes: ["node1", "node10"].map(str::to_owned).into(),
        };
        let preview = ServicePreview {
            placed: placed.into(),
            waiting: 1,
            problem: "no suitable node (insufficient resources on 2 nodes)".to_owned(),
            refused: vec![refused],
        };
        assert_eq!(
            text("web", &preview),
            "web would run 3 of 4 tasks
  node1    2 tasks
  node10   1 task
1 task would wait: no suitable node (insufficient resources on 2 nodes)
Nodes that cannot take a further task:
  insufficient resources on 2 nodes: node1, node10
"
        );
    }
}
