//! `network rm`.

use swarm_api::network::NetworkResource;

use crate::app::App;
use crate::commands::prune::confirm;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

const INGRESS_WARNING: &str = "WARNING! Before removing the routing-mesh network, make sure all \
    the nodes in your swarm run the same engine version. Otherwise, removal may not be effective \
    and functionality of newly create ingress networks will be impaired.\n\
    Are you sure you want to continue? [y/N] ";

pub(super) fn flags() -> Vec<Flag> {
    vec![
        flag(
            "force",
            Kind::Bool,
            "Do not error if the network does not exist",
        )
        .short('f'),
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let mut failed = false;
    for network in &matches.args {
        let path = format!("/networks/{network}");
        // Only the ingress network matters here. The deletion reports a network that does not
        // exist.
        if let Ok(object) = app.client.get::<NetworkResource>(&path, &[]).await
            && object.ingress
            && !confirm(app, INGRESS_WARNING)?
        {
            continue;
        }
        match app.client.delete(&path, &[]).await {
            Ok(()) => app.say(network)?,
            Err(error) if matches.on("force") && error.is_not_found() => {}
            Err(error) => {
                app.warn(error)?;
                failed = true;
            }
        }
    }
    if failed {
        Err(CliError::Status(1))
    } else {
        Ok(())
    }
}
