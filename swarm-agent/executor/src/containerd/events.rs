//! Subscribes to containerd's events, so that every container's exit is recorded and its task
//! deleted, even if no caller waits for it, and so that OOM kills are reported. After a gap (the
//! agent or containerd was down) it resyncs from the lists of both.

use std::sync::Arc;
use std::time::Duration;

use containerd_client::events::{TaskExit, TaskOom};
use containerd_client::services::v1::{PublishRequest, SubscribeRequest};
use containerd_client::types::Envelope;
use containerd_client::types::v1::{Process, Status as TaskStatus};
use prost::Message;
use prost_types::Any;
use swarm_executor_base::sys::time;
use tokio::sync::Notify;

use super::container::lifecycle::timestamp;
use super::container::pause::is_paused;
use super::container::record::Record;
use super::{Engine, cgroup, tolerate};
use crate::executor::Event;
use crate::spec::ContainerId;
use crate::{Error, Timestamp};

const EXIT_TOPIC: &str = "/tasks/exit";
const OOM_TOPIC: &str = "/tasks/oom";
/// Events that change a container's object, and its task. Those of exec processes are left out.
const RECORD_TOPICS: [&str; 3] = [
    "/containers/create",
    "/containers/update",
    "/containers/delete",
];
const TASK_TOPICS: [&str; 5] = [
    "/tasks/create",
    "/tasks/start",
    "/tasks/paused",
    "/tasks/resumed",
    "/tasks/delete",
];
const MARKER_TOPIC: &str = "/swarm/marker";
const MARKER_TYPE: &str = "swarm.marker";
/// Until the subscription is known to be live.
const MARKER_INTERVAL: Duration = Duration::from_millis(50);
const FIRST_DELAY: Duration = Duration::from_millis(100);
const LAST_DELAY: Duration = Duration::from_secs(3);

/// The first field of each event of [`RECORD_TOPICS`] and [`TASK_TOPICS`].
#[derive(Clone, PartialEq, Message)]
struct Subject {
    #[prost(string, tag = "1")]
    container_id: String,
}

impl Engine {
    /// Watches containerd until the task is aborted.
    pub(crate) async fn watch_events(self: Arc<Self>) {
        let mut delay = FIRST_DELAY;
        loop {
            match Self::watch(&self, &mut delay).await {
                Ok(()) => tracing::debug!("containerd ended the event stream"),
                Err(error) => {
                    tracing::warn!(%error, "cannot read containerd's events; resubscribing");
                }
            }
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(LAST_DELAY);
        }
    }

    /// Keeps one subscription. containerd sends nothing, not even headers, before the first event.
    /// So the agent publishes a marker until it receives the marker itself: from then on no event
    /// can be missed.
    async fn watch(engine: &Arc<Self>, delay: &mut Duration) -> Result<(), Error> {
        let marker = swarm_executor_base::sys::random::random_hex()?;
        let live = Notify::new();
        tokio::select! {
            ended = Self::listen(engine, &marker, &live, delay) => ended,
            failed = engine.publish_until(&marker, &live) => failed,
        }
    }

    async fn listen(
        engine: &Arc<Self>,
        marker: &str,
        live: &Notify,
        delay: &mut Duration,
    ) -> Result<(), Error> {
        let namespace = &engine.config.namespace;
        let topics = [EXIT_TOPIC, OOM_TOPIC, MARKER_TOPIC].into_iter();
        let filters = (topics.chain(RECORD_TOPICS).chain(TASK_TOPICS))
            .map(|topic| format!("namespace=={namespace},topic==\"{topic}\""))
            .collect();
        let request = engine.api.request(SubscribeRequest { filters });
        let failed = || engine.api.failed("subscribe to events");
        let response = engine
            .api
            .events()
            .subscribe(request)
            .await
            .map_err(failed())?;
        let mut stream = response.into_inner();
        let mut watched = None;
        while let Some(envelope) = stream.message().await.map_err(failed())? {
            if envelope.topic == MARKER_TOPIC {
                let ours = envelope
                    .event
                    .is_some_and(|event| event.value == marker.as_bytes());
                if ours && watched.is_none() {
                    live.notify_one();
                    *delay = FIRST_DELAY;
                    engine.resync().await?;
                    engine.monitor_running().await?;
                    // Only now, because no event is read during the two calls above.
                    watched = Some(engine.containers.watched());
                    engine.events.publish(Event::Resynced);
                }
            } else if envelope.topic == OOM_TOPIC {
                Self::on_oom(engine, &envelope);
            } else if envelope.topic == EXIT_TOPIC {
                Self::on_exit(engine, &envelope);
            } else {
                engine.on_change(&envelope);
            }
        }
        Ok(())
    }

    fn on_change(&self, envelope: &Envelope) {
        let event = envelope.event.as_ref();
        let subject = event.and_then(|event| Subject::decode(event.value.as_slice()).ok());
        let Some(id) = subject.and_then(|it| ContainerId::new(it.container_id).ok()) else {
            return;
        };
        if RECORD_TOPICS.contains(&envelope.topic.as_str()) {
            self.containers.invalidate_record(&id);
        } else {
            self.containers.invalidate_task(&id);
        }
    }

    async fn publish_until(&self, marker: &str, live: &Notify) -> Result<(), Error> {
        let live = live.notified();
        tokio::pin!(live);
        loop {
            let event = Any {
                type_url: MARKER_TYPE.to_owned(),
                value: marker.into(),
            };
            let publish = PublishRequest {
                topic: MARKER_TOPIC.to_owned(),
                event: Some(event),
            };
            self.api
                .events()
                .publish(self.api.request(publish))
                .await
                .map_err(self.api.failed("publish event"))?;
            if tokio::time::timeout(MARKER_INTERVAL, live.as_mut())
                .await
                .is_ok()
            {
                // The subscription works. From here on only the listener decides when it ends.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Records the end of a container's own process. Processes started with `exec` have another
    /// identifier.
    fn on_exit(engine: &Arc<Self>, envelope: &Envelope) {
        let Some(event) = &envelope.event else { return };
        let Ok(exit) = TaskExit::decode(event.value.as_slice()) else {
            return;
        };
        if exit.id != exit.container_id {
            return;
        }
        let Ok(id) = ContainerId::new(exit.container_id) else {
            return;
        };
        engine.containers.invalidate_task(&id);
        let engine = Arc::clone(engine);
        tokio::spawn(async move {
            let at = timestamp(exit.exited_at);
            match engine.record_exit(&id, exit.exit_status, at).await {
                // The container was deleted in the meantime, or its task was never started.
                Ok(_) | Err(Error::NoSuchContainer { .. } | Error::NotRunning { .. }) => {}
                Err(error) => tracing::warn!(container = %id, %error, "cannot record an exit"),
            }
        });
    }

    fn on_oom(engine: &Arc<Self>, envelope: &Envelope) {
        let event = envelope.event.as_ref();
        let oom = event.and_then(|event| TaskOom::decode(event.value.as_slice()).ok());
        if let Some(id) = oom.and_then(|oom| ContainerId::new(oom.container_id).ok()) {
            let (engine, at) = (Arc::clone(engine), timestamp(envelope.timestamp));
            tokio::spawn(async move { engine.record_oom(&id, at).await });
        }
    }

    /// Records that the kernel has killed a process of a running container. Once the exit is
    /// recorded, the cgroup has been asked already.
    async fn record_oom(&self, id: &ContainerId, at: Timestamp) {
        let _recording = self.containers.lock(id).await;
        let directory = self.containers.directory(id);
        let mut history = directory.history();
        if !history.is_running() || Some(at) < history.started_at {
            return;
        }
        if !history.oom_killed {
            history.oom_killed = true;
            directory.record_history(history);
        }
        self.events.publish(Event::OutOfMemory { id: id.clone() });
    }

    /// Records an OOM kill that has happened while no agent listened.
    async fn resync_oom(&self, id: &ContainerId, record: &Record) {
        let at = time::now();
        if cgroup::was_oom_killed(&record.cgroups_path)
            && !self.containers.directory(id).history().oom_killed
        {
            self.record_oom(id, at).await;
        }
    }

    /// Compares containerd's tasks with the recorded history of each container, and records what is
    /// missing.
    pub(crate) async fn resync(&self) -> Result<(), Error> {
        let mut tasks = self.containers.tasks_by_id().await?;
        for stored in self.containers.stored_containers().await? {
            let Ok(id) = ContainerId::new(&stored.id) else {
                continue;
            };
            let resynced = self.resync_one(&id, tasks.remove(id.as_str())).await;
            tolerate(&format!("update the state of container {id}"), resynced)?;
            if let Some(record) = Record::from_stored(&stored) {
                self.resync_oom(&id, &record).await;
            }
        }
        Ok(())
    }

    /// Starts to check every container that runs. Those that are checked already are left alone.
    pub(crate) async fn monitor_running(&self) -> Result<(), Error> {
        let tasks = self.containers.tasks_by_id().await?;
        for stored in self.containers.stored_containers().await? {
            let task = tasks.get(&stored.id);
            let runs =
                task.is_some_and(|task| task.status() == TaskStatus::Running || is_paused(task));
            if let Some(record) = Record::from_stored(&stored)
                && let Ok(id) = ContainerId::new(stored.id)
                // containerd knows no status if the shim hangs.
                && (runs || self.containers.is_running_by_history(&id))
            {
                self.add_oom_score(&id, &record);
                self.health.monitor(&id, record);
            }
        }
        Ok(())
    }

    async fn resync_one(&self, id: &ContainerId, task: Option<Process>) -> Result<(), Error> {
        match task {
            Some(task) if task.status() == TaskStatus::Stopped => {
                let at = timestamp(task.exited_at);
                match self.record_exit(id, task.exit_status, at).await {
                    Err(Error::NotRunning { .. }) => {
                        let _undoing = self.containers.lock(id).await;
                        self.discard_task(id).await
                    }
                    recorded => recorded.map(drop),
                }
            }
            Some(task) if task.status() == TaskStatus::Created => self.undo_start(id).await,
            Some(_) => {
                self.adopt(id).await;
                Ok(())
            }
            None => self.close(id).await,
        }
    }

    /// Records the start of a running container if the agent died before it could do so.
    async fn adopt(&self, id: &ContainerId) {
        let _adopting = self.containers.lock(id).await;
        let directory = self.containers.directory(id);
        let mut history = directory.history();
        if history.started_at.is_none() && directory.exists() {
            history.started_at = Some(time::now());
            directory.record_history(history);
        }
    }

    /// Removes a task that was made but never started, because the agent died in between. The
    /// container can be started again. A start that is in progress holds the lock, so its task is
    /// not touched.
    pub(crate) async fn undo_start(&self, id: &ContainerId) -> Result<(), Error> {
        let _undoing = self.containers.lock(id).await;
        let created = self
            .containers
            .task(id)
            .await?
            .is_some_and(|t| t.status() == TaskStatus::Created);
        if !created {
            return Ok(());
        }
        self.discard_task(id).await
    }

    /// Marks a started container without a task as ended.
    pub(crate) async fn close(&self, id: &ContainerId) -> Result<(), Error> {
        let _closing = self.containers.lock(id).await;
        let history = self.containers.directory(id).history();
        if history.started_at.is_some()
            && !history.closed
            && self.containers.task(id).await?.is_none()
        {
            let record = self.containers.record(id).await?;
            self.close_without_task(id, &record, history).await?;
        }
        Ok(())
    }
}
