//! Moves services from one engine to the other. All that can be done while they run comes first.
//! The order of the later steps is what [`swarm_model::import`] relies on.

use std::time::{Duration, Instant};

use serde_json::Value;
use swarm_api::swarm::{extensions::volume_home, service::Service};
use swarm_model::{
    agent_call::ImportRequest,
    import::{Phase, Stage},
    time::Timestamp,
};

use super::raft::Values;
use super::read::{homes, of_docker};
use super::{nodes, services};
use crate::{
    app::App,
    client::Client,
    error::{CliError, Outcome},
    import::{Candidate, Engine, Group, Host, Plan, Request, Transfer, parking},
};

const NOT_STOPPED: &str = "\nNo service has been stopped.";
const UNFINISHED: &str =
    "\nRun the same command again to continue. To turn back, add or leave out --undo.";

pub(super) struct Switch<'a> {
    pub(super) docker: &'a Client,
    /// With the objects that have just been copied.
    pub(super) own: &'a Engine,
    pub(super) hosts: &'a [Host],
    pub(super) request: &'a Request,
    pub(super) timeout: Duration,
}

fn noted(note: &'static str) -> impl FnOnce(CliError) -> CliError {
    move |error| CliError::Noted {
        source: Box::new(error),
        note,
    }
}

/// The service has its constraint in any case, so a swarm without homes does not stop the move.
async fn pin_homes(app: &mut App, group: &Group) -> Outcome {
    for home in &group.homes {
        let route = volume_home::path(&format!("{}/adopt", home.name));
        let query = [
            (volume_home::NODE, home.node.as_str()),
            (volume_home::PIN, "1"),
        ];
        if let Err(error) = app.client.send(&route, &query, &()).await {
            let (name, node) = (&home.name, &home.node_name);
            app.warn(format_args!(
                "volume {name} has no home on {node}, so add the constraint to the stack file: {error}"
            ))?;
        }
    }
    Ok(())
}

/// Fails if a volume has begun to move since the plan was made.
async fn check_homes(client: &Client, group: &Group) -> Outcome {
    for home in homes(client).await?.iter().filter(|it| it.requires_home()) {
        let mut copies = group
            .volumes
            .iter()
            .filter(|it| it.name == home.name)
            .peekable();
        let is_copied = copies.peek().is_some();
        if is_copied && (home.r#move.is_some() || copies.all(|it| it.node != home.node_id)) {
            return Err(CliError::refused(format!(
                "volume {} has moved meanwhile",
                home.name
            )));
        }
    }
    Ok(())
}

impl Switch<'_> {
    pub(super) async fn run(&self, app: &mut App, plan: &Plan, values: &Values) -> Outcome {
        if !self.request.undo {
            self.prepare(app, plan, values)
                .await
                .map_err(noted(NOT_STOPPED))?;
        }
        for group in &plan.groups {
            let (verb, pause) = if self.request.undo {
                ("is back in Docker", self.give_back(app, group).await)
            } else {
                ("has moved", self.take(app, group).await)
            };
            let seconds = pause.map_err(noted(UNFINISHED))?.as_secs_f64();
            let name = group.name();
            app.say(format_args!(
                "{name} {verb}: {seconds:.1} s from the stop until its tasks ran"
            ))?;
        }
        Ok(())
    }

    /// The images come first, because a new service looks for its image on the nodes.
    async fn prepare(&self, app: &mut App, plan: &Plan, values: &Values) -> Outcome {
        let step = |_, image: &Transfer| {
            let users = plan.services().filter(|it| it.image() == image.name);
            let mut logins = users.filter_map(|it| values.logins.get(&it.id));
            ImportRequest::CopyImage {
                reference: image.name.clone(),
                auth: logins
                    .find(|it| !it.is_empty())
                    .cloned()
                    .unwrap_or_default(),
            }
        };
        nodes::copy(app, ("image", "copied"), &plan.images, step).await?;
        for service in plan.services() {
            services::check_placement(&app.client, self.own, service).await?;
            services::create_parked(&app.client, self.own, service, values).await?;
        }
        Ok(())
    }

    /// Returns the time without service.
    async fn take(&self, app: &mut App, group: &Group) -> Result<Duration, CliError> {
        let began = self.copy_volumes(app, group, &[]).await?;
        self.save_anonymous(app, group, false).await?;
        for service in &group.services {
            services::check_unchanged(self.docker, service)
                .await
                .map_err(of_docker)?;
        }
        app.say(format_args!("Stopping {} in Docker", group.name()))?;
        let stop = Instant::now();
        let in_docker = |it: &Candidate| it.stage < Stage::Copied;
        self.park_in_docker(group, in_docker, Some(Phase::Stopped))
            .await?;
        let ids: Vec<&str> = group.services.iter().map(|it| it.id.as_str()).collect();
        (services::until_stopped(self.docker, &ids, self.timeout).await).map_err(of_docker)?;
        services::until_gone(&app.client, self.hosts, &ids, self.timeout).await?;
        self.copy_volumes(app, group, &began).await?;
        self.save_anonymous(app, group, true).await?;
        self.park_in_docker(group, in_docker, Some(Phase::Moved))
            .await?;
        pin_homes(app, group).await?;
        let mut started = Vec::new();
        for service in &group.services {
            let wanted = service.spec_for(self.own);
            let start = services::change(&app.client, &service.name, |it| it.clone_from(&wanted));
            started.push((start.await?, service));
        }
        services::until_running(&app.client, &started, self.timeout).await?;
        let pause = stop.elapsed();
        for (id, _) in started.iter().filter(|(_, service)| !service.is_job) {
            // Or `service rollback` would park it again.
            services::change(&app.client, id, |_| {}).await?;
        }
        Ok(pause)
    }

    async fn give_back(&self, app: &mut App, group: &Group) -> Result<Duration, CliError> {
        // After an interrupted move, Docker's last tasks may still be stopping.
        let parked = group.services.iter().filter(|it| !it.is_job);
        let parked: Vec<&str> = parked.map(|it| it.id.as_str()).collect();
        services::until_gone(&app.client, self.hosts, &parked, self.timeout).await?;
        self.save_anonymous(app, group, true).await?;
        // The label also keeps the nodes of our tasks, which are about to go.
        let is_copied = |it: &Candidate| it.stage >= Stage::Copied;
        let phase = (!group.volumes.is_empty()).then_some(Phase::Returning);
        self.park_in_docker(group, is_copied, phase).await?;
        let began = self.copy_volumes(app, group, &[]).await?;
        app.say(format_args!("Stopping {} in this swarm", group.name()))?;
        let stop = Instant::now();
        let own = group
            .services
            .iter()
            .filter_map(|it| Some((it, self.own.service(&it.name)?)));
        for (_, own) in own.clone() {
            self.keep_own_anonymous(app, own).await?;
        }
        let mut ids = Vec::new();
        // A job counts as moved until it is removed.
        for (_, own) in own.clone().filter(|(service, _)| !service.is_job) {
            services::change(&app.client, &own.id, |spec| parking::park(spec, "undo")).await?;
            ids.push(own.id.as_str());
        }
        services::until_stopped(&app.client, &ids, self.timeout).await?;
        check_homes(&app.client, group).await?;
        self.copy_volumes(app, group, &began).await?;
        let step = |_, volume: &Transfer| ImportRequest::DiscardChanges {
            name: volume.name.clone(),
        };
        nodes::copy(app, ("volume", "changes discarded"), &group.discarded, step).await?;
        let started = self.start_in_docker(group).await.map_err(of_docker)?;
        for (_, own) in own {
            app.client
                .delete(&format!("/services/{}", own.id), &[])
                .await?;
        }
        (services::until_running(self.docker, &started, self.timeout).await).map_err(of_docker)?;
        let pause = stop.elapsed();
        for home in &group.homes {
            // Docker may move the task, and a later import must be able to follow.
            let route = volume_home::path(&format!("{}/adopt", home.name));
            let _has_no_home = app.client.delete(&route, &[]).await;
        }
        for (id, service) in started.iter().filter(|(_, it)| !it.docker_pin.is_empty()) {
            // If no task ran, none was waited for, and Docker may have placed none yet.
            if service.record.running == 0 {
                app.warn(format_args!(
                    "service {}: it stays with its data by the constraint `{}`",
                    service.name,
                    service.docker_pin.join("`, `")
                ))?;
                continue;
            }
            let unpin = |spec: &mut Value| parking::unpin(spec, &service.docker_pin);
            services::change(self.docker, id, unpin)
                .await
                .map_err(of_docker)?;
        }
        Ok(pause)
    }

    /// Returns the services with their IDs.
    async fn start_in_docker<'a>(
        &self,
        group: &'a Group,
    ) -> Result<Vec<(String, &'a Candidate)>, CliError> {
        let mut started = Vec::new();
        for service in group.services.iter().filter(|it| !it.is_job) {
            let start = services::change(self.docker, &service.id, |spec| {
                service.record.restore(spec);
                parking::pin(spec, &service.docker_pin);
            });
            started.push((start.await?, service));
        }
        Ok(started)
    }

    /// On every node, because Docker may have replaced a task since the plan was made.
    async fn save_anonymous(&self, app: &mut App, group: &Group, is_last: bool) -> Outcome {
        let services = group.services.iter().filter(|it| it.has_anonymous);
        let on_hosts = |it| self.hosts.iter().map(move |host| (it, host));
        let (services, transfers): (Vec<&Candidate>, Vec<_>) = (services.flat_map(on_hosts))
            .map(|(it, host): (&Candidate, _)| (it, Transfer::on(host, &it.name)))
            .unzip();
        let step = |at: usize, _: &Transfer| ImportRequest::SaveAnonymousVolumes {
            service_id: services[at].id.clone(),
            service_name: services[at].name.clone(),
            is_last,
        };
        let verb = if is_last { "saved" } else { "copied" };
        nodes::copy(app, ("anonymous volumes of", verb), &transfers, step)
            .await
            .map(drop)
    }

    /// Our tasks are about to be removed, and their anonymous volumes would go with them.
    async fn keep_own_anonymous(&self, app: &App, service: &Service) -> Outcome {
        let step = ImportRequest::KeepAnonymousVolumes {
            service_id: service.id.clone(),
        };
        let has_task = |host: &&Host| {
            self.own
                .tasks_of(&service.id)
                .any(|it| it.node_id == host.id)
        };
        for host in self.hosts.iter().filter(has_task) {
            nodes::call(&app.client, &host.id, &step, |_| Ok(())).await?;
        }
        Ok(())
    }

    /// Jobs are left alone, because any update would run them. Without a phase, each keeps its own.
    async fn park_in_docker(
        &self,
        group: &Group,
        is_meant: impl Fn(&Candidate) -> bool,
        phase: Option<Phase>,
    ) -> Outcome {
        for service in group
            .services
            .iter()
            .filter(|it| !it.is_job && is_meant(it))
        {
            let mut record = service.record.clone();
            record.phase = phase.unwrap_or(record.phase);
            let parked = services::change(self.docker, &service.id, |spec| record.park(spec));
            parked.await.map_err(of_docker)?;
        }
        Ok(())
    }

    /// The first pass, or with the times that it has returned, the last one.
    async fn copy_volumes(
        &self,
        app: &mut App,
        group: &Group,
        began: &[Timestamp],
    ) -> Result<Vec<Timestamp>, CliError> {
        let step = |at: usize, volume: &Transfer| ImportRequest::CopyVolume {
            name: volume.name.clone(),
            to_docker: self.request.undo,
            since: began.get(at).copied().unwrap_or_default(),
        };
        let verb = if began.is_empty() {
            "copied"
        } else {
            "last changes copied"
        };
        nodes::copy(app, ("volume", verb), &group.volumes, step).await
    }
}
