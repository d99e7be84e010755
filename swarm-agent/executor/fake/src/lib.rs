//! Executors without containerd, for tests. [`FailingExecutor`] simulates its outages.
//!
//! [`FakeExecutor`] runs a script for each image, in memory. It keeps the real executor's rules
//! (the contract suite runs over both), needs no privileges, and thousands of them fit in one
//! process. Its clock is a counter, so the same calls give the same results.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream;
use parking_lot::{Mutex, MutexGuard};
use swarm_model::health_check::{Health, HealthPlan, HealthStatus};
use swarm_model::standalone::runtime::RuntimeOptions;
use swarm_model::types::ResourceRequirements;
use tokio::sync::{broadcast, oneshot, watch};
use tokio_stream::wrappers::{BroadcastStream, WatchStream};

mod failing;
mod images;
mod run;
mod state;

pub use failing::{Availability, FailingExecutor};

use images::image;
use state::{Running, State, check_mounts};
use swarm_agent_executor::{
    AttachSpec, Attachment, Change, Container, ContainerFiles, ContainerId, ContainerSetup,
    DiskUsage, Error, Event, EventStream, ExecOutput, ExecSpec, ExecStream, Executor, Exit,
    ImageReference, LogLine, LogQuery, LogSource, LogStream, PullFailure, Runtime, SIGKILL, Status,
    Volume, rules::check_name, rules::check_options, rules::stop_grace_period, rules::stop_signal,
    rules::uses_volume,
};

const EVENT_BACKLOG: usize = 1024;

/// What a container of an image does.
#[derive(Clone, Debug)]
pub struct Behaviour {
    /// Printed at start.
    pub lines: Vec<(LogSource, String)>,
    pub reaction: Reaction,
    /// Output of commands in the container; others are not found.
    pub commands: BTreeMap<Vec<String>, ExecOutput>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// Ends by itself, at once.
    Exit(u32),
    /// Runs until the stop signal and ends with this code.
    RunUntilStopped(u32),
    /// Only SIGKILL ends it.
    IgnoreStop,
    /// Cannot be started.
    RefuseStart { exit_code: u32, message: String },
}

impl Behaviour {
    pub fn new(reaction: Reaction) -> Self {
        Self {
            lines: Vec::new(),
            reaction,
            commands: BTreeMap::new(),
        }
    }

    pub fn line(mut self, source: LogSource, text: &str) -> Self {
        self.lines.push((source, format!("{text}\n")));
        self
    }

    pub fn command(mut self, command: &[&str], output: ExecOutput) -> Self {
        self.commands.insert(
            command.iter().map(|word| (*word).to_owned()).collect(),
            output,
        );
        self
    }
}

#[derive(Debug)]
pub struct FakeExecutor {
    state: Mutex<State>,
    events: broadcast::Sender<Event>,
}

impl Default for FakeExecutor {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            events: broadcast::Sender::new(EVENT_BACKLOG),
        }
    }
}

impl FakeExecutor {
    /// Puts an image into the registry.
    pub fn add_image(&self, name: &str, behaviour: Behaviour) -> Result<(), Error> {
        let name = ImageReference::parse(name)?.to_string();
        self.state().remote.insert(name, behaviour);
        Ok(())
    }

    /// From now on pulls of the image fail with this.
    pub fn fail_pull(&self, name: &str, failure: PullFailure) -> Result<(), Error> {
        let name = ImageReference::parse(name)?.to_string();
        self.state().failures.insert(name, failure);
        Ok(())
    }

    /// A running container ends by itself.
    pub fn finish(&self, id: &ContainerId, code: u32) -> Result<(), Error> {
        self.end(&mut self.state(), id, code)
    }

    /// The health check of a running container comes to a result.
    pub fn report_health(&self, id: &ContainerId, status: HealthStatus) -> Result<(), Error> {
        let mut state = self.state();
        let running = state.running(id)?;
        let health = running.health.as_ref();
        let health = health.ok_or_else(|| Error::NotRunning { id: id.clone() })?;
        health.send_modify(|health| health.status = status);
        Ok(())
    }

    /// A running container prints a line.
    pub fn print(&self, id: &ContainerId, source: LogSource, text: &str) -> Result<(), Error> {
        let mut state = self.state();
        let time = state.tick();
        let line = LogLine {
            source,
            time,
            text: format!("{text}\n"),
            attributes: BTreeMap::new(),
        };
        state.running(id)?.print(line);
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn announce(&self, event: Event) {
        // There may be no listener.
        drop(self.events.send(event));
    }

    fn end(&self, state: &mut State, id: &ContainerId, code: u32) -> Result<(), Error> {
        let at = state.tick();
        let running = state.running(id)?;
        let Status::Running { started_at, .. } = running.container.status else {
            return Err(Error::NotRunning { id: id.clone() });
        };
        let exit = Exit {
            code,
            at,
            oom_killed: false,
            oom_of_host: false,
            error: None,
        };
        running.container.status = Status::Exited {
            started_at: Some(started_at),
            exit: exit.clone(),
        };
        running.container.paused = false;
        running.clients.clear();
        running.exit.send_replace(Some(exit.clone()));
        self.announce(Event::Exited {
            id: id.clone(),
            exit,
        });
        Ok(())
    }
}

#[async_trait]
impl Executor for FakeExecutor {
    async fn runtime(&self) -> Result<Runtime, Error> {
        let text = |text: &str| text.to_owned();
        Ok(Runtime {
            name: text("fake"),
            version: text("1"),
            init_binary: "fake-init".into(),
            ..Runtime::default()
        })
    }

    async fn create(&self, id: &ContainerId, setup: &ContainerSetup) -> Result<(), Error> {
        let spec = &setup.spec;
        check_mounts(&spec.mounts)?;
        let name = ImageReference::parse(&spec.image)?.to_string();
        let mut state = self.state();
        let behaviour = state.local.get(&name).cloned();
        let behaviour = behaviour.ok_or_else(|| Error::NoSuchImage {
            image: spec.image.clone(),
            failure: None,
        })?;
        let stop_signal = stop_signal(spec, None)?;
        if state.containers.contains_key(id) {
            return Err(Error::ContainerExists { id: id.clone() });
        }
        state.ensure_volumes(&spec.mounts)?;
        let mut kept = spec.clone();
        kept.registry_auth.clear();
        let container = Container {
            id: id.clone(),
            name: setup.name.clone(),
            spec: kept,
            resources: setup.resources.clone(),
            host_network: setup.host_network,
            host_access: setup.host_access.clone(),
            netns: setup.netns.clone(),
            netns_sysctls: setup.netns_sysctls.clone(),
            isolation: swarm_agent_executor::Isolation::default(),
            effective: swarm_agent_executor::EffectiveConfig::default(),
            image_id: image(&name).config_digest,
            command: spec.args.clone(),
            created_at: state.tick(),
            status: Status::Created,
            paused: false,
            oom_killed: false,
            health_plan: HealthPlan::of(spec.healthcheck.as_ref(), None, &[]),
            health: None,
            log_driver: setup.log_driver.clone(),
            log_path: None,
            name_files: Default::default(),
        };
        let checked = container.health_plan.is_some();
        let (exit, lines) = (watch::Sender::new(None), watch::Sender::default());
        let running = Running {
            container,
            behaviour,
            stop_signal,
            exit,
            lines,
            health: checked.then(watch::Sender::default),
            starts_again: setup.standalone.is_some(),
            clients: Vec::new(),
        };
        state.containers.insert(id.clone(), running);
        self.announce(Event::Created { id: id.clone() });
        Ok(())
    }

    async fn start(&self, id: &ContainerId) -> Result<u32, Error> {
        self.start_run(id)
    }

    /// Containers of this executor have no files of their own.
    async fn set_name_files(&self, id: &ContainerId, _: &str, _: &str) -> Result<(), Error> {
        self.state().running(id).map(drop)
    }

    async fn share_name_files(&self, id: &ContainerId, _: &ContainerId) -> Result<(), Error> {
        self.state().running(id).map(drop)
    }

    async fn pause(&self, id: &ContainerId) -> Result<(), Error> {
        self.set_paused(&mut self.state(), id, true)
    }

    async fn resume(&self, id: &ContainerId) -> Result<(), Error> {
        self.set_paused(&mut self.state(), id, false)
    }

    async fn attach(&self, id: &ContainerId, spec: AttachSpec) -> Result<Attachment, Error> {
        Ok(self.state().running(id)?.attach(spec))
    }

    async fn resize(&self, id: &ContainerId, _size: [u16; 2]) -> Result<(), Error> {
        self.state().started(id).map(drop)
    }

    fn health(&self, id: &ContainerId) -> Option<watch::Receiver<Health>> {
        let state = self.state();
        let health = state.containers.get(id)?.health.as_ref()?;
        Some(health.subscribe())
    }

    async fn update(
        &self,
        id: &ContainerId,
        resources: &ResourceRequirements,
        _options: &RuntimeOptions,
    ) -> Result<(), Error> {
        resources.clone_into(&mut self.state().running(id)?.container.resources);
        Ok(())
    }

    async fn wait(&self, id: &ContainerId) -> Result<Exit, Error> {
        let mut exit = {
            let mut state = self.state();
            let running = state.running(id)?;
            if running.container.status == Status::Created {
                return Err(Error::NotRunning { id: id.clone() });
            }
            running.exit.subscribe()
        };
        let ended = exit
            .wait_for(Option::is_some)
            .await
            .map(|exit| exit.clone());
        ended
            .ok()
            .flatten()
            .ok_or_else(|| Error::NoSuchContainer { id: id.clone() })
    }

    async fn kill(&self, id: &ContainerId, signal: u32) -> Result<(), Error> {
        let mut state = self.state();
        let running = state.started(id)?;
        let is_stop = signal == running.stop_signal;
        let reaction = running.behaviour.reaction.clone();
        if running.container.paused && (is_stop || signal == SIGKILL) {
            self.set_paused(&mut state, id, false)?;
        }
        let code = match &reaction {
            _ if signal == SIGKILL => 128 + SIGKILL,
            Reaction::RunUntilStopped(code) if is_stop => *code,
            Reaction::RunUntilStopped(_)
            | Reaction::IgnoreStop
            | Reaction::Exit(_)
            | Reaction::RefuseStart { .. } => return Ok(()),
        };
        self.end(&mut state, id, code)
    }

    async fn stop(&self, id: &ContainerId, grace: Option<Duration>) -> Result<Exit, Error> {
        let (signal, grace) = {
            let mut state = self.state();
            let running = state.running(id)?;
            let own = stop_grace_period(&running.container.spec);
            (running.stop_signal, grace.unwrap_or(own))
        };
        match self.kill(id, signal).await {
            Ok(()) | Err(Error::NotRunning { .. }) => {}
            Err(error) => return Err(error),
        }
        if let Ok(exit) = tokio::time::timeout(grace, self.wait(id)).await {
            return exit;
        }
        self.kill(id, SIGKILL).await?;
        self.wait(id).await
    }

    async fn delete(&self, id: &ContainerId, force: bool) -> Result<(), Error> {
        let mut state = self.state();
        if matches!(state.running(id)?.container.status, Status::Running { .. }) {
            if !force {
                return Err(Error::StillRunning { id: id.clone() });
            }
            self.end(&mut state, id, 128 + SIGKILL)?;
        }
        state.containers.remove(id);
        self.announce(Event::Deleted { id: id.clone() });
        Ok(())
    }

    async fn list(&self) -> Result<Vec<Container>, Error> {
        Ok(self
            .state()
            .containers
            .values()
            .map(|running| running.container.clone())
            .collect())
    }

    async fn inspect(&self, id: &ContainerId) -> Result<Container, Error> {
        Ok(self.state().running(id)?.container.clone())
    }

    async fn exec(&self, id: &ContainerId, spec: &ExecSpec) -> Result<ExecOutput, Error> {
        let mut state = self.state();
        let running = state.started(id)?;
        if running.container.paused {
            return Err(Error::Paused { id: id.clone() });
        }
        let Some(program) = spec.command.first() else {
            return Err(Error::NoCommand);
        };
        running
            .behaviour
            .commands
            .get(&spec.command)
            .cloned()
            .ok_or_else(|| Error::Exec {
                exit_code: 127,
                message: format!(
                    "OCI runtime exec failed: exec failed: unable to start container process: \
                 exec: \"{program}\": executable file not found in $PATH: unknown"
                ),
            })
    }

    async fn exec_stream(&self, id: &ContainerId, spec: &ExecSpec) -> Result<ExecStream, Error> {
        let output = self.exec(id, spec).await?;
        let (sender, exit_code) = oneshot::channel();
        // Cannot fail: the receiver is still in scope.
        drop(sender.send(Ok(output.exit_code)));
        let chunks = [
            (LogSource::Stdout, output.stdout),
            (LogSource::Stderr, output.stderr),
        ];
        let chunks = chunks.into_iter().filter(|(_, bytes)| !bytes.is_empty());
        let chunks: Vec<_> = chunks
            .map(|(source, bytes)| (source, Bytes::from(bytes)))
            .collect();
        Ok(ExecStream {
            pid: 0,
            output: stream::iter(chunks).boxed(),
            exit_code,
            stdin: None,
            resize: None,
        })
    }

    /// Containers of this executor have no files of their own.
    async fn files(&self, id: &ContainerId) -> Result<ContainerFiles, Error> {
        Err(Error::NotRunning { id: id.clone() })
    }

    async fn changes(&self, id: &ContainerId) -> Result<Vec<Change>, Error> {
        self.state().running(id)?;
        Ok(Vec::new())
    }

    async fn logs(&self, id: &ContainerId, query: &LogQuery) -> Result<LogStream, Error> {
        let mut state = self.state();
        let running = state.running(id)?;
        let (lines, exit) = (running.lines.subscribe(), running.exit.subscribe());
        let present = lines.borrow().len();
        let tail = query.tail.and_then(|tail| usize::try_from(tail).ok());
        let start = tail.map_or(0, |tail| present.saturating_sub(tail));
        let (query, follow) = (query.clone(), query.follow);
        // Each new line, and the end of the container, wakes the stream, which then sends the lines
        // that are new.
        let ended = exit.clone();
        let wakes = stream::select(
            WatchStream::new(lines.clone()).map(|_| ()),
            WatchStream::new(exit).map(|_| ()),
        );
        let batches = wakes.scan((start, false), move |(sent, over), ()| {
            let is_over = std::mem::replace(over, !follow || ended.borrow().is_some());
            let new: Vec<_> = lines.borrow().iter().skip(*sent).cloned().collect();
            *sent += new.len();
            std::future::ready(if is_over { None } else { Some(new) })
        });
        let wanted = batches
            .flat_map(stream::iter)
            .filter(move |line| std::future::ready(query.wants(line.source, line.time)));
        Ok(wanted.map(Ok).boxed())
    }

    fn events(&self) -> EventStream {
        let events = BroadcastStream::new(self.events.subscribe());
        events.map(|event| event.unwrap_or(Event::Resynced)).boxed()
    }

    async fn create_volume(
        &self,
        name: &str,
        labels: &BTreeMap<String, String>,
        options: &BTreeMap<String, String>,
    ) -> Result<Volume, Error> {
        check_name(name)?;
        check_options(name, options)?;
        Ok(self.state().ensure_volume(name, labels, options))
    }

    async fn volumes(&self) -> Result<Vec<Volume>, Error> {
        Ok(self.state().volumes.values().cloned().collect())
    }

    async fn remove_volume(&self, name: &str) -> Result<(), Error> {
        let mut state = self.state();
        let all = state.containers.values();
        let users = all.filter(|running| uses_volume(&running.container.spec, name));
        let users: Vec<String> = users
            .map(|running| running.container.id.to_string())
            .collect();
        if !state.volumes.contains_key(name) {
            return Err(Error::NoSuchVolume {
                name: name.to_owned(),
            });
        }
        if !users.is_empty() {
            return Err(Error::VolumeInUse {
                name: name.to_owned(),
                users,
            });
        }
        state.volumes.remove(name);
        Ok(())
    }

    async fn disk_usage(&self) -> Result<DiskUsage, Error> {
        let state = self.state();
        Ok(DiskUsage {
            containers: state.containers.keys().map(|id| (id.clone(), 0)).collect(),
            volumes: state.volumes.keys().map(|name| (name.clone(), 0)).collect(),
        })
    }
}
