//! The commands that show something of a container: `inspect`, `logs`, `port`, `top` and `diff`.

use serde_json::Value;
use swarm_api::container::archive::PathChange;
use swarm_api::container::stats::Top;

use super::ls::with_port;
use crate::app::App;
use crate::commands::{inspect, inspect_format, logs};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::{escape, natural, table};

/// What `inspect` shows. The engine has no type for this object.
pub(super) async fn get(app: &App, name: &str) -> Result<Value, CliError> {
    let path = format!("/containers/{name}/json");
    app.client.get(&path, &[]).await
}

pub(super) fn inspect_flags() -> Vec<Flag> {
    let size = flag("size", Kind::Bool, "Display total file sizes").short('s');
    vec![inspect_format(), size]
}

pub(super) async fn run_inspect(app: &mut App, matches: &Matches) -> Outcome {
    let query = [("size", matches.one("size"))];
    let mut found = Vec::new();
    for name in &matches.args {
        let path = format!("/containers/{name}/json");
        found.push(app.client.get_text(&path, &query).await);
    }
    inspect::print_untyped(app, matches.text("format"), found)
}

pub(super) fn logs_flags() -> Vec<Flag> {
    let until = "Show logs before a timestamp (e.g. \"2013-01-02T13:23:37Z\") or relative (e.g. \"42m\" for 42 minutes)";
    let mut flags = logs::flags();
    flags.push(flag("until", Kind::Text, until));
    flags
}

pub(super) async fn run_logs(app: &mut App, matches: &Matches) -> Outcome {
    let name = &matches.args[0];
    let container = get(app, name).await?;
    let id = container["Id"].as_str().unwrap_or(name);
    let path = format!("/containers/{id}/logs");
    let response = logs::request(app, matches, &path, matches.on("details")).await?;
    if container["Config"]["Tty"] == true {
        logs::copy_raw(app, response).await
    } else {
        logs::copy_framed(app, response, None).await
    }
}

pub(super) async fn port(app: &mut App, matches: &Matches) -> Outcome {
    let name = &matches.args[0];
    let container = get(app, name).await?;
    let ports = container["NetworkSettings"]["Ports"].as_object();
    let bindings = ports.into_iter().flatten().flat_map(|(port, bindings)| {
        let bindings = bindings.as_array().into_iter().flatten();
        bindings.map(move |binding| {
            let text = |field: &str| binding[field].as_str().unwrap_or_default();
            (port, with_port(text("HostIp"), text("HostPort")))
        })
    });
    let mut lines: Vec<String> = match matches.args.get(1) {
        None => bindings
            .map(|(port, host)| format!("{port} -> {host}"))
            .collect(),
        Some(given) => {
            let wanted = private_port(given).map_err(CliError::refused)?;
            let found = bindings.filter(|(port, _)| **port == wanted);
            found.map(|(_, host)| host).collect()
        }
    };
    if let Some(given) = matches.args.get(1).filter(|_| lines.is_empty()) {
        let text = format!("Error: No public port '{given}' published for {name}");
        return Err(CliError::refused(text));
    }
    lines.sort_by(|left, right| natural::compare(left, right));
    lines.iter().try_for_each(|line| app.say(line))
}

/// `80` or `80/udp`, with its protocol.
fn private_port(text: &str) -> Result<String, String> {
    let (number, protocol) = text.split_once('/').unwrap_or((text, ""));
    let protocol = if protocol.is_empty() { "tcp" } else { protocol };
    match number.parse::<u16>() {
        Ok(number) => Ok(format!("{number}/{protocol}")),
        Err(error) => Err(format!("Error: invalid port ({number}): {error}")),
    }
}

pub(in crate::commands) async fn top(app: &mut App, matches: &Matches) -> Outcome {
    let path = format!("/containers/{}/top", matches.args[0]);
    let options = matches.args[1..].join(" ");
    let top: Top = app.client.get(&path, &[("ps_args", &options)]).await?;
    let line = |cells: &Vec<String>| {
        let cells: Vec<String> = cells.iter().map(|cell| escape::line(cell)).collect();
        cells.join("\t") + "\n"
    };
    let text: String = std::iter::once(&top.titles)
        .chain(&top.processes)
        .map(line)
        .collect();
    app.put(&table::align(&text, 20, 3)?)
}

pub(super) async fn diff(app: &mut App, matches: &Matches) -> Outcome {
    let path = format!("/containers/{}/changes", matches.args[0]);
    let changes: Option<Vec<PathChange>> = app.client.get(&path, &[]).await?;
    for change in changes.unwrap_or_default() {
        let kind = ["C", "A", "D"]
            .get(usize::from(change.kind))
            .unwrap_or(&"?");
        app.say(format_args!("{kind} {}", escape::line(&change.path)))?;
    }
    Ok(())
}
