//! `swarm join` and `swarm leave`.

use swarm_api::{swarm::cluster::JoinRequest, system::info::Info};

use super::{address_flags, availability};
use crate::app::App;
use crate::commands::network;
use crate::error::Outcome;
use crate::flags::{Flag, Kind, Matches, flag};

pub(super) fn flags() -> Vec<Flag> {
    let mut flags = address_flags();
    flags.push(flag("token", Kind::Text, "Token for entry into the swarm"));
    flags
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let request = JoinRequest {
        listen_addr: matches.text("listen-addr").to_owned(),
        advertise_addr: matches.text("advertise-addr").to_owned(),
        data_path_addr: matches.text("data-path-addr").to_owned(),
        remote_addrs: matches.args.clone(),
        join_token: matches.text("token").to_owned(),
        availability: availability(matches)?,
    };
    app.client.send("/swarm/join", &[], &request).await?;
    let info: Info = app.client.get("/info", &[]).await?;
    let role = if info.swarm.control_available {
        "manager"
    } else {
        "worker"
    };
    app.say(format_args!("This node joined a swarm as a {role}."))?;
    network::test::after_join(app).await
}

pub(super) fn leave_flags() -> Vec<Flag> {
    vec![
        flag(
            "force",
            Kind::Bool,
            "Force this node to leave the swarm, ignoring warnings",
        )
        .short('f'),
    ]
}

pub(super) async fn leave(app: &mut App, matches: &Matches) -> Outcome {
    let query = [("force", matches.one("force"))];
    app.client.send("/swarm/leave", &query, &()).await?;
    app.say("Node left the swarm.")
}
