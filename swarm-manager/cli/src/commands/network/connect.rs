//! `network connect` and `network disconnect`.

use swarm_api::container::create::{EndpointIpam, EndpointSettings};
use swarm_api::network::connect::{NetworkConnect, NetworkDisconnect};

use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::values::attachment;

#[rustfmt::skip]
pub(super) fn connect_flags() -> Vec<Flag> {
    vec![
        flag("alias", Kind::Strings, "Add network-scoped alias for the container"),
        flag("driver-opt", Kind::Strings, "driver options for the network"),
        flag("gw-priority", Kind::Int, "Highest gw-priority provides the default gateway. Accepts positive and negative values."),
        flag("ip", Kind::Text, "IPv4 address (e.g., \"172.30.100.104\")"),
        flag("ip6", Kind::Text, "IPv6 address (e.g., \"2001:db8::33\")"),
        flag("link", Kind::List, "Add link to another container"),
        flag("link-local-ip", Kind::Strings, "Add a link-local address for the container"),
    ]
}

pub(super) async fn connect(app: &mut App, matches: &Matches) -> Outcome {
    let strings = |name| {
        matches
            .strings(name)
            .into_iter()
            .map(str::to_owned)
            .collect()
    };
    let options = matches
        .strings("driver-opt")
        .into_iter()
        .map(attachment::driver_option);
    let ipam = EndpointIpam {
        ipv4_address: matches.text("ip").to_owned(),
        ipv6_address: matches.text("ip6").to_owned(),
        link_local_ips: strings("link-local-ip"),
    };
    let request = NetworkConnect {
        container: matches.args[1].clone(),
        endpoint_config: Some(EndpointSettings {
            ipam_config: Some(ipam),
            links: matches.list("link").to_vec(),
            aliases: strings("alias"),
            driver_opts: options
                .collect::<Result<_, _>>()
                .map_err(CliError::refused)?,
            gw_priority: matches.number("gw-priority").unwrap_or_default(),
            ..EndpointSettings::default()
        }),
    };
    let path = format!("/networks/{}/connect", matches.args[0]);
    app.client.send(&path, &[], &request).await
}

pub(super) fn disconnect_flags() -> Vec<Flag> {
    let help = "Force the container to disconnect from a network";
    vec![flag("force", Kind::Bool, help).short('f')]
}

pub(super) async fn disconnect(app: &mut App, matches: &Matches) -> Outcome {
    let request = NetworkDisconnect {
        container: matches.args[1].clone(),
        force: matches.on("force"),
    };
    let path = format!("/networks/{}/disconnect", matches.args[0]);
    app.client.send(&path, &[], &request).await
}
