//! The objects that a stack needs, each checked as a manager would check it.

use std::collections::BTreeSet;

use swarm_api::network::{NetworkCreate, NetworkResource};
use swarm_api::swarm::secret_config::FileSpec;
use swarm_api::swarm::service_spec::ServiceSpec;
use swarm_model::store::Transaction;
use swarm_model::types::FileKind;

use super::dry_run::DryRun;
use super::error_location::located;
use super::limits;
use super::node::{Node, Problem};
use super::stack::Stack;
use crate::values::input::MIB;

/// An object, and its name in the files.
#[derive(Debug)]
pub(crate) struct Planned<T> {
    pub(crate) key: String,
    pub(crate) spec: T,
}

/// The requests that deploy a stack. Networks, secrets and configs have names and no identifiers.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) networks: Vec<Planned<NetworkCreate>>,
    /// The names in the swarm of the external networks that services use.
    pub(crate) external: Vec<Planned<String>>,
    pub(crate) files: Vec<(FileKind, Planned<FileSpec>)>,
    /// The names in the swarm of the external secrets and configs that services use.
    pub(crate) external_files: Vec<(FileKind, Planned<String>)>,
    pub(crate) services: Vec<Planned<ServiceSpec>>,
}

const KINDS: [(FileKind, &str); 2] = [(FileKind::Secret, "secrets"), (FileKind::Config, "configs")];

impl Stack {
    /// Makes and checks all objects, for a swarm that has the `existing` networks.
    pub(crate) fn plan(&self, existing: &[NetworkResource]) -> Result<Plan, String> {
        let (mut plan, mut swarm) = (Plan::default(), DryRun::new(self.scoped(""), existing)?);
        self.plan_networks(&mut plan, &mut swarm)?;
        self.plan_files(&mut plan, &mut swarm)?;
        self.plan_external_files(&mut plan, &mut swarm)?;
        for (key, node) in self.dependencies_first() {
            let planned = self.plan_service(key, node, &swarm);
            let (spec, change) = planned.map_err(|problem| problem.at(&["services", key]))?;
            swarm.apply(change)?;
            let key = key.clone();
            plan.services.push(Planned { key, spec });
        }
        Ok(plan)
    }

    fn plan_networks(&self, plan: &mut Plan, swarm: &mut DryRun) -> Result<(), String> {
        let root = &self.document.root;
        for key in self.used_networks() {
            let (name, is_external) = self.network_name(&key);
            if is_external {
                swarm.assume_network(&name)?;
                plan.external.push(Planned { key, spec: name });
                continue;
            }
            let node = root.get("networks").and_then(|all| all.get(&key));
            let node = node.cloned().unwrap_or_else(|| root.mapping([]));
            let planned = located(&node, |node| {
                let spec = self.network(&key, node)?;
                Ok((swarm.network(&spec)?, spec))
            });
            let (change, spec) = planned.map_err(|problem| problem.at(&["networks", &key]))?;
            swarm.apply(change)?;
            if !plan.networks.iter().any(|known| known.spec.name == name) {
                plan.networks.push(Planned { key, spec });
            }
        }
        Ok(())
    }

    fn plan_files(&self, plan: &mut Plan, swarm: &mut DryRun) -> Result<(), String> {
        let (mut contents, mut size) = (Vec::new(), 0);
        for (kind, field) in KINDS {
            let all = self.document.root.members(field);
            for (key, node) in all.filter(|(_, node)| node.field("external") != "true") {
                let data = self.content(node).map_err(|it| it.at(&[field, key]))?;
                size += data.len();
                if size > limits::CONTENT {
                    let limit = limits::CONTENT / MIB;
                    let text = format!(
                        "the secrets and configs of the stack are too large: the limit is {limit} MiB"
                    );
                    return Err(self.refusal(&[field, key], &text));
                }
                contents.push((kind, field, key, node, data));
            }
        }
        let mut names = BTreeSet::new();
        for (kind, field, key, node, data) in contents {
            let planned = located(node, |node| {
                let spec = self.file(key, node, &data)?;
                Ok((swarm.file(kind, &spec)?, spec))
            });
            let (change, spec) = planned.map_err(|problem| problem.at(&[field, key]))?;
            swarm.apply(change)?;
            if names.insert((field, spec.name.clone())) {
                let key = key.clone();
                plan.files.push((kind, Planned { key, spec }));
            }
        }
        Ok(())
    }

    fn plan_external_files(&self, plan: &mut Plan, swarm: &mut DryRun) -> Result<(), String> {
        let root = &self.document.root;
        for (kind, field) in KINDS {
            let references = root.members("services").flat_map(|(_, it)| it.items(field));
            let used: BTreeSet<_> = references.map(|it| it.field("source")).collect();
            for (key, node) in root.members(field) {
                if node.field("external") == "true" && used.contains(key) {
                    let spec = self.name_of(key, &node.field("name"), Some(true));
                    swarm.assume_file(kind, &spec)?;
                    let key = key.clone();
                    plan.external_files.push((kind, Planned { key, spec }));
                }
            }
        }
        Ok(())
    }

    fn plan_service(
        &self,
        key: &str,
        node: &Node,
        swarm: &DryRun,
    ) -> Result<(ServiceSpec, Transaction), Problem> {
        if node.field("image").is_empty() {
            return Err(node
                .get("image")
                .unwrap_or(node)
                .problem("no image specified"));
        }
        located(node, |node| {
            let mut node = node.clone();
            // The search for a wrong field removes the image too.
            if node.get("image").is_none() {
                node.set("image", node.scalar("image"));
            }
            let spec = self.service(key, &node)?;
            let change = swarm.service(spec.clone())?;
            Ok((spec, change))
        })
    }
}
