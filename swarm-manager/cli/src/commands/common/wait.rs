//! Waits for a service to converge: polls the server and draws the progress.

use std::time::Duration;

use swarm_api::swarm::{service::Service, task::Task};
use tokio::signal::unix::{SignalKind, signal};

use crate::BINARY;
use crate::app::App;
use crate::client::filters;
use crate::error::{CliError, Outcome, join};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::progress::{self, Goal, Line, ProgressError, Reducer, Screen, Verdict};

const POLL: Duration = Duration::from_millis(200);
/// A stack's other services are read at every so many polls.
const POLLS_PER_LIST: u64 = 5;

/// Ten minutes outlast a reboot, and are the default of Kubernetes and Nomad.
pub(crate) const PROGRESS_DEADLINE: Flag = flag(
    "progress-deadline",
    Kind::PositiveDuration,
    "Give up waiting after this time without progress; 0 waits for ever (ns|us|ms|s|m|h)",
)
.default("10m");

/// The value of [`PROGRESS_DEADLINE`], in nanoseconds.
pub(crate) fn deadline(matches: &Matches) -> i64 {
    let Flag { name, kind, .. } = PROGRESS_DEADLINE;
    let given = kind.number(matches.text(name)).ok();
    given.filter(|it| *it > 0).unwrap_or(i64::MAX)
}

/// Waits until the service has converged, fails, or the user interrupts.
pub(crate) async fn for_service(app: &mut App, service: &str, matches: &Matches) -> Outcome {
    watch(app, service, Goal::Update, matches, &[]).await
}

/// Like [`for_service`], after the user has asked for a rollback.
pub(crate) async fn for_rollback(app: &mut App, service: &str, matches: &Matches) -> Outcome {
    watch(app, service, Goal::Rollback, matches, &[]).await
}

/// Waits for each of these services, given by ID and name. The failure of one ends the wait for
/// all, because the others may never converge without it.
pub(crate) async fn for_stack(
    app: &mut App,
    services: &[(String, String)],
    goal: Goal,
    announce: bool,
    matches: &Matches,
) -> Outcome {
    for (id, name) in services {
        if announce && !matches.on("quiet") {
            app.say(format_args!("Waiting for service {name}"))?;
        }
        let ids = services.iter().map(|(id, _)| id.as_str());
        let others: Vec<&str> = ids.filter(|other| other != id).collect();
        watch(app, id, goal, matches, &others).await?;
    }
    Ok(())
}

/// The wait for one service, which also ends with the failures of `others`.
async fn watch(
    app: &mut App,
    service: &str,
    goal: Goal,
    matches: &Matches,
    others: &[&str],
) -> Outcome {
    let mut reducer = Reducer::new(service, goal, deadline(matches));
    let (quiet, mut polls) = (matches.on("quiet"), 0);
    let mut screen = Screen::new(app.terminal.screen);
    // One listener for the whole wait, so that an interrupt during a request is not missed.
    let mut interrupt = signal(SignalKind::interrupt())?;
    loop {
        let mut lines = Vec::new();
        let polled = tokio::select! {
            polled = poll(app, service, &mut reducer, &mut lines) => polled,
            _ = interrupt.recv() => return interrupted(app, service, &reducer, quiet),
        };
        if !quiet {
            draw(app, &mut screen, &lines)?;
        }
        polls += 1;
        match polled {
            Ok(Verdict::Done) => return Ok(()),
            Ok(Verdict::Continue) if polls % POLLS_PER_LIST != 0 => {}
            Ok(Verdict::Continue) if failed(app, others, goal).await?.is_empty() => {}
            Ok(Verdict::Continue) => join(failures(app, others, goal).await?)?,
            Err(error) => {
                let more = failures(app, others, goal).await.unwrap_or_default();
                return join([error].into_iter().chain(more).collect());
            }
        }
        tokio::select! {
            () = tokio::time::sleep(POLL) => {}
            _ = interrupt.recv() => return interrupted(app, service, &reducer, quiet),
        }
    }
}

/// The services among `ids` whose update has failed.
async fn failed(app: &App, ids: &[&str], goal: Goal) -> Result<Vec<Service>, CliError> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let wanted = filters(ids.iter().map(|id| ("id", *id)));
    let services: Vec<Service> = app.client.get("/services", &[("filters", &wanted)]).await?;
    let has_failed = |service: &Service| progress::has_failed(service, goal);
    Ok(services.into_iter().filter(has_failed).collect())
}

/// Their errors, once the leader has blocked the rollouts that wait for the first failure.
async fn failures(app: &App, ids: &[&str], goal: Goal) -> Result<Vec<CliError>, CliError> {
    tokio::time::sleep(POLL).await;
    let (mut services, mut errors) = (failed(app, ids, goal).await?, Vec::new());
    services.sort_by_key(|service| ids.iter().position(|id| *id == service.id));
    for Service { id, .. } in services {
        let mut reducer = Reducer::new(&id, goal, i64::MAX);
        errors.extend(poll(app, &id, &mut reducer, &mut Vec::new()).await.err());
    }
    Ok(errors)
}

async fn poll(
    app: &App,
    name: &str,
    reducer: &mut Reducer,
    lines: &mut Vec<Line>,
) -> Result<Verdict, CliError> {
    let path = format!("/services/{name}");
    let query = [("insertDefaults", "false")];
    let service: Service = app.client.get(&path, &query).await?;
    let mut verdict = reducer.on_service(&service, now(app), lines);
    if verdict == Ok(Verdict::Continue) {
        let wanted = filters([("service", service.id.as_str()), ("_up-to-date", "true")]);
        let tasks: Vec<_> = app.client.get("/tasks", &[("filters", &wanted)]).await?;
        let nodes: Vec<_> = app.client.get("/nodes", &[]).await?;
        verdict = reducer.on_tasks(&service, &tasks, &nodes, now(app), lines);
    }
    match verdict {
        Ok(verdict) => Ok(verdict),
        Err(error) => Err(with_cause(app, &service, &error).await),
    }
}

/// Adds the error of the task that has ended the update.
async fn with_cause(app: &App, service: &Service, error: &ProgressError) -> CliError {
    let text = error.to_string();
    if !error.lacks_task_error() {
        return CliError::refused(text);
    }
    let wanted = filters([("service", service.id.as_str())]);
    let tasks = app.client.get("/tasks", &[("filters", &wanted)]).await;
    let (tasks, name): (Vec<Task>, _) = (tasks.unwrap_or_default(), &service.spec.name);
    CliError::refused(match progress::last_error(&tasks, &text) {
        Some(cause) => format!("{text}\nlast error of a task of {name}: {cause}"),
        None => text,
    })
}

/// The time for [`progress`], in nanoseconds.
pub(crate) fn now(app: &App) -> i64 {
    i64::try_from(app.now().as_nanosecond()).unwrap_or(i64::MAX)
}

pub(crate) fn draw(app: &mut App, screen: &mut Screen, lines: &[Line]) -> Outcome {
    let drawn: String = lines.iter().map(|line| screen.draw(line)).collect();
    app.put(&drawn)
}

fn interrupted(app: &mut App, service: &str, reducer: &Reducer, quiet: bool) -> Outcome {
    if !quiet && !reducer.converged() {
        app.say("Operation continuing in background.")?;
        app.say(format_args!(
            "Use `{BINARY} service ps {service}` to check progress."
        ))?;
    }
    Ok(())
}
