//! The order in which a stack's services are submitted. If an application came before its
//! migration, the run of the last deployment would release it.

use std::collections::BTreeSet;

use swarm_model::labels::start::{self, AFTER};
use swarm_model::types::Labels;

use super::node::Node;
use super::stack::Stack;

impl Stack {
    /// The keys of the stack's own services that a service with these labels waits for.
    pub(crate) fn awaited(&self, labels: &Labels) -> Vec<&str> {
        let entries = start::dependencies(labels).unwrap_or_default();
        let keys = entries.iter().filter_map(|entry| self.key_of(entry.name));
        keys.collect()
    }

    /// The key of the service that a name in a start order means, if it is one of the stack's.
    pub(crate) fn key_of(&self, name: &str) -> Option<&str> {
        let all = self.document.root.get("services")?.map()?;
        let unscoped = || all.get_key_value(name.strip_prefix(&self.scoped(""))?);
        Some(all.get_key_value(name).or_else(unscoped)?.0.as_str())
    }

    /// The services by name, but each after those that it waits for. Those of a cycle come last, and
    /// the dry run refuses them.
    pub(super) fn dependencies_first(&self) -> Vec<(&String, &Node)> {
        let awaited = |service: &Node| {
            let labels = service.get("deploy").and_then(|it| it.get("labels"));
            let label = labels.map(|it| (AFTER.to_owned(), it.field(AFTER)));
            self.awaited(&Labels::from_iter(label))
        };
        let services = self.document.root.members("services");
        let mut waiting: Vec<_> = services.map(|it| (it, awaited(it.1))).collect();
        waiting.sort_by_key(|((key, _), _)| *key);
        let (mut done, mut ordered) = (BTreeSet::new(), Vec::new());
        loop {
            let before = waiting.len();
            waiting.retain(|(service, awaited)| {
                let waits = awaited.iter().any(|key| !done.contains(key));
                if !waits {
                    done.insert(service.0.as_str());
                    ordered.push(*service);
                }
                waits
            });
            if waiting.len() == before {
                ordered.extend(waiting.into_iter().map(|(service, _)| service));
                return ordered;
            }
        }
    }
}
