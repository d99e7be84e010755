//! The leader's decisions when a node copies the image of a task from another node.

use alloc::{collections::BTreeSet, format, string::ToString as _, vec::Vec};

use swarm_model::{
    error::{Code, ControlError},
    id::{NodeId, TaskId},
    image_reference::ImageReference,
    local_images::is_well_formed,
    store::Store,
    types::{LocalImage, Node, NodeState, Role, Task, TaskState},
    volumes::mounted,
};

/// The right of a node to copy one image.
#[derive(Debug)]
pub struct Transfer<'a> {
    store: &'a Store,
    task: &'a Task,
    /// The node that copies it.
    caller: NodeId,
    /// The image. Only the task determines it, never the node that asks.
    pub reference: ImageReference,
}

impl<'a> Transfer<'a> {
    /// Refuses unless the task is assigned to the caller or its data goes there, and has not ended.
    pub fn of(store: &'a Store, caller: &NodeId, task: &TaskId) -> Result<Self, ControlError> {
        let is_live = |task: &Task| task.is_wanted() && !task.status.state.is_terminal();
        let found = store.task(task);
        let moves_here = |task: &Task| {
            let volumes = mounted(task).into_iter();
            volumes
                .filter_map(|it| store.volume(&it.name))
                .any(|volume| {
                    volume
                        .moving
                        .as_ref()
                        .is_some_and(|it| it.target == *caller)
                        || volume.cycle_to(caller).is_some()
                })
        };
        let is_callers = |task: &Task| task.node == *caller || moves_here(task);
        let Some(task) = found.filter(|task| is_callers(task) && is_live(task)) else {
            let text = format!("task {task} is not assigned to node {caller}");
            return Err(ControlError::new(Code::PermissionDenied, text));
        };
        let reference = ImageReference::parse(&task.spec.container.image)
            .map_err(|error| ControlError::new(Code::InvalidArgument, error.to_string()))?;
        let reference = match &task.spec.local_image {
            Some(image) => reference.with_digest(Some(&image.digest)),
            None => reference,
        };
        Ok(Self {
            store,
            task,
            caller: caller.clone(),
            reference,
        })
    }

    /// Whether a node may be the source. Bytes with a digest can come from anywhere, but only a
    /// manager may say what a tag means.
    pub fn may_come_from(&self, source: &NodeId) -> bool {
        let is_trusted = self.reference.digest().is_some() || self.is_manager(source);
        let serves =
            |node: &Node| node.status.state != NodeState::Down && node.description.is_some();
        is_trusted && *source != self.caller && self.store.node(source).is_some_and(serves)
    }

    /// The nodes to ask for the image, the likely ones first.
    pub fn sources(&self, tried: &[NodeId]) -> Vec<NodeId> {
        let spec = &self.task.spec;
        let has_it = |other: &&Task| {
            (TaskState::Ready..TaskState::Rejected).contains(&other.status.state)
                && other.spec.container.image == spec.container.image
                && other.spec.local_image == spec.local_image
        };
        let tasks = self.store.tasks_of_service(&self.task.service);
        let mut likely: BTreeSet<_> = tasks.filter(has_it).map(|other| &other.node).collect();
        likely.extend(spec.local_image.iter().map(|image| &image.node));
        let nodes = self.store.nodes().map(|node| &node.id);
        let nodes = nodes.filter(|id| self.may_come_from(id) && !tried.contains(id));
        let mut nodes: Vec<NodeId> = nodes.cloned().collect();
        nodes.sort_by_key(|id| (!likely.contains(id), !self.is_manager(id)));
        nodes
    }

    /// Whether what a source has found is the task's image. Nodes keep no index, so a manifest that
    /// is said to be an entry of one cannot be verified, and only a manager may say so.
    pub fn accepts(&self, source: &NodeId, found: &LocalImage) -> bool {
        let is_verified = self.reference.digest() == Some(found.digest.as_str());
        let node = self.store.node(&self.caller);
        is_well_formed(found)
            && (is_verified || self.is_manager(source))
            && node.is_some_and(|node| found.platform.runs_on(node))
    }

    fn is_manager(&self, node: &NodeId) -> bool {
        let role = self.store.node(node).map(|node| node.spec.role);
        role == Some(Role::Manager)
    }
}
