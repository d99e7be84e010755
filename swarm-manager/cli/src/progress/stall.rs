//! Ends a wait once its obstacle has lasted for a while.

use swarm_api::swarm::node::Node;

/// The time since which every poll has found an obstacle, in nanoseconds.
#[derive(Debug, Default)]
pub(crate) struct Stall(Option<i64>);

impl Stall {
    /// Returns this poll's obstacle if there has been one for `timeout`.
    pub(super) fn confirmed<T>(&mut self, found: Option<T>, now: i64, timeout: i64) -> Option<T> {
        self.0 = found.as_ref().map(|_| self.0.unwrap_or(now));
        found.filter(|_| self.0.is_some_and(|since| now - since >= timeout))
    }

    /// The names of the `awaited` nodes, if all of them have been down for `timeout`.
    pub(crate) fn down_nodes<'n>(
        &mut self,
        awaited: impl Iterator<Item = &'n Node>,
        now: i64,
        timeout: i64,
    ) -> Option<String> {
        let name = |node: &'n Node| {
            (node.status.state == "down").then_some(node.description.hostname.as_str())
        };
        let names: Option<Vec<&str>> = awaited.map(name).collect();
        let names = names.filter(|names| !names.is_empty());
        self.confirmed(names.map(|names| names.join(", ")), now, timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_when_only_nodes_that_stay_down_are_left() {
        let node = |name: &str, state: &str| {
            let mut node = Node::default();
            (node.description.hostname, node.status.state) = (name.to_owned(), state.to_owned());
            node
        };
        let (a, b, up) = (node("a", "down"), node("b", "down"), node("c", "ready"));
        let mut stall = Stall::default();
        for (second, awaited, expected) in [
            (0, &[&a][..], None),
            (20, &[&a, &up], None),
            (21, &[&a, &b], None),
            (35, &[&a, &b], None),
            (36, &[&a, &b], Some("a, b")),
            (37, &[], None),
        ] {
            let found = stall.down_nodes(awaited.iter().copied(), second, 15);
            assert_eq!(found.as_deref(), expected, "{second}");
        }
    }
}
