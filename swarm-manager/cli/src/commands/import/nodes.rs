//! The steps that agents do on their nodes, with their progress.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::Value;
use swarm_api::swarm::node::import_path;
use swarm_model::{
    agent_call::{ImportReply, ImportRequest, Survey},
    time::Timestamp,
};

use crate::{
    app::App,
    client::{Client, stream::Lines},
    error::{CliError, Outcome},
    import::{Transfer, report::size},
    progress::{Line, Screen},
};

pub(super) const CONCURRENT_CALLS: usize = 16;
/// How often a file or pipe gets a line about a copy that goes on.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The last item of the reply.
pub(super) async fn call(
    client: &Client,
    node: &str,
    step: &ImportRequest,
    mut progress: impl FnMut(u64) -> Outcome,
) -> Result<ImportReply, CliError> {
    let route = import_path(node);
    let mut lines = Lines::new(client.post_for_stream(&route, step).await?);
    while let Some(line) = lines.next::<Value>().await? {
        match serde_json::from_value(line).map_err(|error| CliError::json(&route, error))? {
            ImportReply::Progress(bytes) => progress(bytes)?,
            ImportReply::Failed(reason) => return Err(CliError::refused(reason)),
            last @ (ImportReply::Survey(_) | ImportReply::Copied(_)) => return Ok(last),
        }
    }
    Err(incomplete())
}

fn incomplete() -> CliError {
    CliError::refused("the agent's reply is incomplete")
}

pub(super) async fn survey(
    client: &Client,
    node: &str,
    wanted: &(Vec<String>, Vec<String>),
) -> Result<Survey, CliError> {
    let (volumes, images) = wanted.clone();
    let step = ImportRequest::Survey { volumes, images };
    let ImportReply::Survey(survey) = call(client, node, &step, |_| Ok(())).await? else {
        return Err(incomplete());
    };
    Ok(survey)
}

/// Copies on all nodes at once. Returns when each copy began, in the order of `transfers`.
pub(super) async fn copy(
    app: &mut App,
    (kind, verb): (&str, &str),
    transfers: &[Transfer],
    step: impl Fn(usize, &Transfer) -> ImportRequest,
) -> Result<Vec<Timestamp>, CliError> {
    let App {
        client, terminal, ..
    } = app;
    let is_screen = terminal.screen.is_some();
    let output = RefCell::new((Screen::new(terminal.screen), terminal, BTreeMap::new()));
    let show = |id: &str, text: String, is_last: bool| -> Outcome {
        let (screen, terminal, shown) = &mut *output.borrow_mut();
        let before: Option<&Instant> = shown.get(id);
        if is_last || is_screen || before.is_none_or(|it| it.elapsed() >= LOG_INTERVAL) {
            shown.insert(id.to_owned(), Instant::now());
            terminal
                .out
                .write_all(screen.draw(&Line::new(id, text)).as_bytes())?;
            terminal.out.flush()?;
        }
        Ok(())
    };
    let one = async |(at, it): (usize, &Transfer)| {
        let id = format!("{kind} {} on {}", it.name, it.node_name);
        let progress = |bytes: u64| match bytes {
            0 => show(&id, "in progress".to_owned(), false),
            _ => show(
                &id,
                format!("{} of {}", size(bytes), size(it.bytes.max(bytes))),
                false,
            ),
        };
        let verb = if it.is_of_plugin {
            "stays with its plugin"
        } else {
            verb
        };
        match call(client, &it.node, &step(at, it), progress).await {
            Ok(ImportReply::Copied(began)) => show(&id, verb.to_owned(), true).map(|()| began),
            failed => Err(CliError::Target {
                target: id,
                source: Box::new(failed.err().unwrap_or_else(incomplete)),
            }),
        }
    };
    let copies = stream::iter(transfers.iter().enumerate()).map(one);
    copies.buffered(CONCURRENT_CALLS).try_collect().await
}
