//! One run of a fake container: its start, its pauses, its output.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{StreamExt as _, channel::mpsc, stream};
use swarm_agent_executor::{
    AttachSpec, Attachment, ContainerId, Error, Event, Exit, LogLine, Status, Timestamp,
};
use tokio::sync::watch;

use super::state::{Running, State};
use super::{FakeExecutor, Reaction};

impl FakeExecutor {
    pub(super) fn start_run(&self, id: &ContainerId) -> Result<u32, Error> {
        let mut state = self.state();
        let at = state.tick();
        state.next_pid += 1;
        let pid = state.next_pid;
        let running = state.running(id)?;
        match &running.container.status {
            Status::Created => {}
            Status::Running { pid, .. } => return Ok(*pid),
            Status::Exited { .. } | Status::Lost { .. } if running.starts_again => running.reset(),
            Status::Exited { .. } | Status::Lost { .. } => {
                return Err(Error::Ended { id: id.clone() });
            }
        }
        let (id, reaction) = (id.clone(), running.behaviour.reaction.clone());
        if let Reaction::RefuseStart { exit_code, message } = reaction {
            let exit = running.refuse_start(exit_code, &message, at);
            self.announce(Event::Exited { id, exit });
            return Err(Error::Start { exit_code, message });
        }
        running.container.status = Status::Running {
            pid,
            started_at: at,
        };
        running.print_first_lines(at);
        self.announce(Event::Started {
            id: id.clone(),
            pid,
        });
        if let Reaction::Exit(code) = reaction {
            self.end(&mut state, &id, code)?;
        }
        Ok(pid)
    }

    pub(super) fn set_paused(
        &self,
        state: &mut State,
        id: &ContainerId,
        paused: bool,
    ) -> Result<(), Error> {
        let was_paused = std::mem::replace(&mut state.started(id)?.container.paused, paused);
        let id = id.clone();
        self.announce(match (was_paused, paused) {
            (false, true) => Event::Paused { id },
            (true, false) => Event::Resumed { id },
            (true, true) => return Err(Error::AlreadyPaused { id }),
            (false, false) => return Err(Error::NotPaused { id }),
        });
        Ok(())
    }
}

impl Running {
    /// Those who wait for the last run keep its channels.
    fn reset(&mut self) {
        self.exit = watch::Sender::new(None);
        self.health = self.health.as_ref().map(|_| watch::Sender::default());
    }

    /// The container ends without having run.
    fn refuse_start(&mut self, code: u32, message: &str, at: Timestamp) -> Exit {
        let exit = Exit {
            code,
            at,
            oom_killed: false,
            oom_of_host: false,
            error: Some(message.to_owned()),
        };
        self.container.status = Status::Exited {
            started_at: None,
            exit: exit.clone(),
        };
        self.clients.clear();
        self.exit.send_replace(Some(exit.clone()));
        exit
    }

    /// Prints what its image prints at start.
    fn print_first_lines(&mut self, time: Timestamp) {
        for (source, text) in self.behaviour.lines.clone() {
            self.print(LogLine {
                source,
                time,
                text,
                attributes: BTreeMap::new(),
            });
        }
    }

    pub(super) fn print(&mut self, line: LogLine) {
        let chunk = (line.source, Bytes::from(line.text.clone()));
        self.clients
            .retain(|client| client.unbounded_send(chunk.clone()).is_ok());
        self.lines.send_modify(|lines| lines.push(line));
    }

    /// Scripts read no input.
    pub(super) fn attach(&mut self, spec: AttachSpec) -> Attachment {
        let mut earlier = self.lines.borrow().clone();
        earlier.retain(|_| spec.logs);
        let earlier = earlier
            .into_iter()
            .map(|line| (line.source, Bytes::from(line.text)));
        let (client, later) = mpsc::unbounded();
        if spec.stream && (self.starts_again || self.exit.borrow().is_none()) {
            self.clients.push(client);
        }
        Attachment {
            output: stream::iter(earlier).chain(later).boxed(),
            stdin: None,
            closes_stdin: false,
        }
    }
}
