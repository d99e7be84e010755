//! The conditions in the status of a task or a node.
//!
//! Each list is stored and sent beside its joined text, which is all that releases before 0.6.0
//! read and keep. The setters here write both, and the getters fall back to [`legacy`].

pub mod legacy;
#[cfg(test)]
mod tests;

use alloc::{borrow::Cow, vec::Vec};

use super::{Condition, ConditionKind, Culprit, NodeDescription, NodeStatus, Task, TaskStatus};

fn typed_or(typed: &[Condition], read: impl FnOnce() -> Vec<Condition>) -> Cow<'_, [Condition]> {
    if typed.is_empty() {
        Cow::Owned(read())
    } else {
        Cow::Borrowed(typed)
    }
}

impl TaskStatus {
    /// The reasons for which the task waits or has failed, and its warnings.
    pub fn conditions(&self) -> Cow<'_, [Condition]> {
        typed_or(&self.conditions, || legacy::of_task(self.state, &self.err))
    }

    /// The first condition of a kind.
    pub fn condition(&self, kind: ConditionKind) -> Option<Condition> {
        self.conditions().iter().find(|it| it.kind == kind).cloned()
    }

    pub fn has(&self, kind: ConditionKind) -> bool {
        self.conditions().iter().any(|it| it.kind == kind)
    }

    /// The cause of the task's failure or wait.
    pub fn culprit(&self) -> Culprit {
        let known = |it: &Condition| Some(it.culprit).filter(|it| *it != Culprit::Unknown);
        self.conditions().iter().find_map(known).unwrap_or_default()
    }

    pub fn set_conditions(&mut self, all: impl IntoIterator<Item = Condition>) {
        self.conditions = all.into_iter().collect();
        self.err = Condition::join(&self.conditions);
    }

    pub fn edit_conditions(&mut self, edit: impl FnOnce(&mut Vec<Condition>)) {
        let mut all = self.conditions().into_owned();
        edit(&mut all);
        self.set_conditions(all);
    }
}

impl Task {
    /// A [`ConditionKind::WithoutData`] for each volume whose data is on another node.
    pub fn missing_data(&self) -> Cow<'_, [Condition]> {
        typed_or(&self.missing_data, || {
            legacy::of_parts(&self.volume_warning)
        })
    }

    pub fn set_missing_data(&mut self, all: Vec<Condition>) {
        self.volume_warning = Condition::join(&all);
        self.missing_data = all;
    }
}

impl NodeStatus {
    /// The reason for the node's state. A node as users see it also has its warnings here.
    pub fn conditions(&self) -> Cow<'_, [Condition]> {
        typed_or(&self.conditions, || legacy::of_parts(&self.message))
    }

    pub fn has(&self, kind: ConditionKind) -> bool {
        self.conditions().iter().any(|it| it.kind == kind)
    }

    pub fn set_conditions(&mut self, all: impl IntoIterator<Item = Condition>) {
        self.conditions = all.into_iter().collect();
        self.message = Condition::join(&self.conditions);
    }

    pub fn add_conditions(&mut self, more: impl IntoIterator<Item = Condition>) {
        let known = self.conditions().into_owned();
        self.set_conditions(known.into_iter().chain(more));
    }
}

impl NodeDescription {
    /// The agent's warnings about its host.
    pub fn conditions(&self) -> Cow<'_, [Condition]> {
        let read = || self.warnings.iter().map(|it| legacy::of_part(it)).collect();
        typed_or(&self.findings.conditions, read)
    }

    pub fn set_conditions(&mut self, all: Vec<Condition>) {
        self.warnings = all.iter().map(|it| it.text.clone()).collect();
        self.findings.conditions = all;
    }
}
