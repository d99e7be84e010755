//! `swarm update`.

use swarm_api::swarm::cluster::DATA_PATH_PORT_PATH;

use super::{fetch, merge_spec, spec_flags, token, unlock};
use crate::app::App;
use crate::error::Outcome;
use crate::flags::{Flag, Kind, Matches, flag};

pub(super) fn flags() -> Vec<Flag> {
    let mut flags = vec![flag(
        "autolock",
        Kind::Bool,
        "Change manager autolocking setting (true|false)",
    )];
    let help = "Move the traffic between nodes to this UDP port";
    flags.push(flag("data-path-port", Kind::Uint16, help));
    flags.extend(spec_flags());
    flags
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    if let Some(port) = matches.uint("data-path-port") {
        app.client.send(DATA_PATH_PORT_PATH, &[], &port).await?;
    }
    let mut swarm = fetch(app).await?;
    let was_locked = swarm.info.spec.encryption_config.auto_lock_managers;
    merge_spec(&mut swarm.info.spec, matches);
    token::update(app, &swarm, [false; 3]).await?;
    app.say("Swarm updated.")?;
    if swarm.info.spec.encryption_config.auto_lock_managers && !was_locked {
        let key = unlock::fetch_key(app).await?;
        unlock::print_key(app, &key)?;
    }
    Ok(())
}
