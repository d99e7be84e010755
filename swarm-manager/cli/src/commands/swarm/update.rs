//! `swarm update`.

use swarm_api::swarm::cluster::DATA_PATH_PORT_PATH;
use swarm_api::swarm::service::Service;
use swarm_go::value::required_list;
use swarm_model::labels::ingress_address::{self, ADDRESS, CONSTRAINT};
use swarm_model::types::Labels;

use super::{fetch, merge_spec, spec_flags, token, unlock};
use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

pub(super) fn flags() -> Vec<Flag> {
    let mut flags = vec![flag(
        "autolock",
        Kind::Bool,
        "Change manager autolocking setting (true|false)",
    )];
    let help = "Move the traffic between nodes to this UDP port";
    flags.push(flag("data-path-port", Kind::Uint16, help));
    let help = "Serve published ports at this address, which moves between nodes (one of each family, or \"none\")";
    flags.push(flag("ingress-address", Kind::List, help));
    let help = "Constraints for the node that holds the ingress address (or \"none\")";
    flags.push(flag("ingress-constraint", Kind::List, help));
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
    if matches.any_changed(&["ingress-address", "ingress-constraint"]) {
        let labels = swarm.info.spec.labels.get_or_insert_default();
        merge_ingress(labels, matches).map_err(|error| CliError::refused(error.to_string()))?;
        warn_of_host_ports(app, labels).await?;
    }
    token::update(app, &swarm, [false; 3]).await?;
    app.say("Swarm updated.")?;
    if swarm.info.spec.encryption_config.auto_lock_managers && !was_locked {
        let key = unlock::fetch_key(app).await?;
        unlock::print_key(app, &key)?;
    }
    Ok(())
}

/// The reply to an update of the swarm has no member for warnings.
async fn warn_of_host_ports(app: &mut App, labels: &Labels) -> Outcome {
    let services: Vec<Service> = app.client.get("/services", &[]).await?;
    let specs = services.into_iter().filter_map(|Service { mut spec, .. }| {
        spec.task_template.networks.clear();
        spec.networks.clear();
        spec.into_core(&[].into()).ok()
    });
    let mut warnings = specs.filter_map(|it| ingress_address::host_port_warning(labels, &it));
    warnings.try_for_each(|text| app.warn(text))
}

/// An address replaces that of its family, and constraints replace all earlier ones. `none` leaves
/// an empty label, because an update without any label keeps the swarm's.
fn merge_ingress(labels: &mut Labels, matches: &Matches) -> Result<(), ingress_address::Invalid> {
    let (mut kept, mut new) = (
        ingress_address::addresses(labels).unwrap_or_default(),
        Vec::new(),
    );
    for text in matches
        .list("ingress-address")
        .iter()
        .flat_map(|it| required_list(it))
    {
        if text == "none" {
            kept.clear();
        } else {
            let address = ingress_address::parse(text)?;
            kept.retain(|it| it.is_ipv4() != address.is_ipv4());
            new.push(address);
        }
    }
    let all: Vec<String> = kept.iter().chain(&new).map(ToString::to_string).collect();
    labels.insert(ADDRESS.to_owned(), all.join(","));
    if matches.changed("ingress-constraint") {
        let mut given = matches.list("ingress-constraint").to_vec();
        given.retain(|it| it != "none");
        labels.insert(CONSTRAINT.to_owned(), given.join(","));
    }
    Ok(())
}
