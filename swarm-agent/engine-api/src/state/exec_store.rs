//! The exec instances of this node, between their creation and their inspection.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::{Mutex, MutexGuard};
use swarm_api::{
    HttpError,
    container::exec::{ExecCreate, ExecState},
    system::events::Event,
};
use swarm_model::id::{NodeId, TaskId};
use tokio::sync::mpsc;

use crate::http::request::now;

/// Exec instances that are kept. Beyond them, the oldest one that does not run is forgotten.
const CAPACITY: usize = 1024;

/// A command that a client has prepared.
#[derive(Clone, Debug)]
pub(crate) struct ExecInstance {
    pub(crate) id: String,
    pub(crate) container: String,
    /// The container's node and task, if the command goes through the leader.
    pub(crate) task: Option<(NodeId, TaskId)>,
    /// What all events of this command have in common.
    pub(crate) event: Event,
    pub(crate) request: ExecCreate,
    pub(crate) state: ExecState,
    /// Sets the size of its terminal while it runs.
    pub(crate) resize: Option<mpsc::Sender<[u16; 2]>>,
}

impl ExecInstance {
    pub(crate) fn event(&self, action: String) -> Event {
        Event {
            action,
            at: now(),
            ..self.event.clone()
        }
    }

    /// An event whose action ends with the command line.
    pub(crate) fn event_with_command_line(&self, action: &str) -> Event {
        let (program, arguments) = self.request.cmd.split_at(1);
        self.event(format!(
            "{action}: {} {}",
            program.concat(),
            arguments.join(" ")
        ))
    }
}

/// The exec instances of this node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExecStore(Arc<Mutex<VecDeque<ExecInstance>>>);

impl ExecStore {
    fn lock(&self) -> MutexGuard<'_, VecDeque<ExecInstance>> {
        self.0.lock()
    }

    pub(crate) fn add(&self, command: ExecInstance) {
        let mut all = self.lock();
        if all.len() >= CAPACITY {
            let idle = |command: &ExecInstance| !matches!(command.state, ExecState::Running(_));
            if let Some(oldest) = all.iter().position(idle) {
                all.remove(oldest);
            }
        }
        all.push_back(command);
    }

    /// Reads or changes an exec instance.
    pub(crate) fn with<T>(
        &self,
        id: &str,
        access: impl FnOnce(&mut ExecInstance) -> T,
    ) -> Result<T, HttpError> {
        let mut all = self.lock();
        let found = all.iter_mut().find(|command| command.id == id);
        found
            .map(access)
            .ok_or_else(|| HttpError::new(404, format!("No such exec instance: {id}")))
    }

    /// Records the state of an exec instance. It may have been forgotten.
    pub(crate) fn set_state(
        &self,
        id: &str,
        state: ExecState,
        resize: Option<mpsc::Sender<[u16; 2]>>,
    ) {
        let updated = self.with(id, |command| {
            command.state = state;
            command.resize = resize;
        });
        drop(updated);
    }
}
