//! `swarm join-token`.

use swarm_api::swarm::cluster::Swarm;
use swarm_api::swarm::node::Node;
use swarm_api::system::info::Info;

use super::fetch;
use crate::BINARY;
use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

pub(super) fn flags() -> Vec<Flag> {
    vec![
        flag("rotate", Kind::Bool, "Rotate join token"),
        flag("quiet", Kind::Bool, "Only display token").short('q'),
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let role = matches.args[0].as_str();
    let (worker, manager) = (role == "worker", role == "manager");
    if !worker && !manager {
        return Err(CliError::refused(format!("unknown role {role}")));
    }
    if matches.on("rotate") {
        let swarm = fetch(app).await?;
        update(app, &swarm, [worker, manager, false]).await?;
        if !matches.on("quiet") {
            app.say(format_args!("Successfully rotated {role} join token.\n"))?;
        }
    }
    let tokens = app.client.get::<Swarm>("/swarm", &[]).await?.join_tokens;
    if matches.on("quiet") {
        return app.say(if worker {
            tokens.worker
        } else {
            tokens.manager
        });
    }
    let info: Info = app.client.get("/info", &[]).await?;
    print_join_command(app, &info.swarm.node_id, worker, manager).await
}

/// Sends a cluster's specification back. `rotate` asks for a new worker token, manager token or
/// unlock key.
pub(super) async fn update(app: &App, swarm: &Swarm, rotate: [bool; 3]) -> Outcome {
    let version = swarm.info.version.index.to_string();
    let [worker, manager, key] = rotate.map(|on| if on { "true" } else { "false" });
    let query = [
        ("version", version.as_str()),
        ("rotateWorkerToken", worker),
        ("rotateManagerToken", manager),
        ("rotateManagerUnlockKey", key),
    ];
    let spec = &swarm.info.spec;
    app.client.send("/swarm/update", &query, spec).await
}

/// Prints how to join this swarm through a node; nothing when the node is no manager.
pub(super) async fn print_join_command(
    app: &mut App,
    node: &str,
    worker: bool,
    manager: bool,
) -> Outcome {
    let node: Node = app.client.get(&format!("/nodes/{node}"), &[]).await?;
    let tokens = app.client.get::<Swarm>("/swarm", &[]).await?.join_tokens;
    let Some(status) = node.manager_status else {
        return Ok(());
    };
    for (wanted, role, token) in [
        (worker, "worker", tokens.worker),
        (manager, "manager", tokens.manager),
    ] {
        if wanted {
            app.say(format_args!(
                "To add a {role} to this swarm, run the following command:\n\n    \
                 {BINARY} swarm join --token {token} {}\n",
                status.addr
            ))?;
        }
    }
    Ok(())
}
