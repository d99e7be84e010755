//! `network create`.

use std::net::IpAddr;

use ipnet::IpNet;
use swarm_api::network::{ConfigReference, Ipam, IpamConfig, NetworkCreate, NetworkCreated};

use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::values::pairs;

pub(super) fn flags() -> Vec<Flag> {
    vec![
        flag("driver", Kind::Text, "Driver to manage the Network")
            .short('d')
            .default("bridge"),
        flag("opt", Kind::Map, "Set driver specific options")
            .short('o')
            .default("map[]"),
        flag("label", Kind::Label, "Set metadata on a network"),
        flag(
            "internal",
            Kind::Bool,
            "Restrict external access to the network",
        ),
        flag(
            "ipv4",
            Kind::Bool,
            "Enable or disable IPv4 address assignment",
        )
        .default("true"),
        flag(
            "ipv6",
            Kind::Bool,
            "Enable or disable IPv6 address assignment",
        ),
        flag(
            "attachable",
            Kind::Bool,
            "Enable manual container attachment",
        ),
        flag("ingress", Kind::Bool, "Create swarm routing-mesh network"),
        flag("scope", Kind::Text, "Control the network's scope"),
        flag(
            "config-only",
            Kind::Bool,
            "Create a configuration only network",
        ),
        flag(
            "config-from",
            Kind::Text,
            "The network from which to copy the configuration",
        ),
        flag("ipam-driver", Kind::Text, "IP Address Management Driver").default("default"),
        flag(
            "subnet",
            Kind::Strings,
            "Subnet in CIDR format that represents a network segment",
        ),
        flag(
            "ip-range",
            Kind::Strings,
            "Allocate container ip from a sub-range",
        ),
        flag(
            "gateway",
            Kind::Strings,
            "IPv4 or IPv6 Gateway for the master subnet",
        ),
        flag(
            "aux-address",
            Kind::Map,
            "Auxiliary IPv4 or IPv6 addresses used by Network driver",
        )
        .default("map[]"),
        flag("ipam-opt", Kind::Map, "Set IPAM driver specific options").default("map[]"),
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let request = request(matches).map_err(CliError::refused)?;
    let created: NetworkCreated = app.client.post("/networks/create", &[], &request).await?;
    (created.warning.lines()).try_for_each(|text| app.warn(text))?;
    app.say(created.id)
}

fn request(matches: &Matches) -> Result<NetworkCreate, String> {
    let text = |name: &str| matches.text(name).to_owned();
    Ok(NetworkCreate {
        name: matches.args[0].clone(),
        driver: text("driver"),
        scope: text("scope"),
        ipam: Ipam {
            driver: text("ipam-driver"),
            options: Some(pairs(matches.list("ipam-opt"))),
            config: Some(pools(matches)?),
        },
        internal: matches.on("internal"),
        attachable: matches.on("attachable"),
        ingress: matches.on("ingress"),
        config_only: matches.on("config-only"),
        config_from: matches
            .given_text("config-from")
            .map(|network| ConfigReference {
                network: network.to_owned(),
            }),
        options: pairs(matches.list("opt")),
        labels: pairs(matches.list("label")),
        enable_ipv4: matches.changed("ipv4").then(|| matches.on("ipv4")),
        enable_ipv6: matches.changed("ipv6").then(|| matches.on("ipv6")),
    })
}

/// The subnets, each with the range, gateway and taken addresses that lie in it.
fn pools(matches: &Matches) -> Result<Vec<IpamConfig>, String> {
    let subnets = matches.strings("subnet");
    let ranges = matches.strings("ip-range");
    let gateways = matches.strings("gateway");
    if subnets.len() < ranges.len() || subnets.len() < gateways.len() {
        return Err("every ip-range or gateway must have a corresponding subnet".to_owned());
    }
    check_overlap(&subnets)?;
    let pool = |subnet: &&str| IpamConfig {
        subnet: (*subnet).to_owned(),
        ..IpamConfig::default()
    };
    let mut pools: Vec<IpamConfig> = subnets.iter().map(pool).collect();
    for range in ranges {
        parse_range(range)?;
        let pool = pool_of(&mut pools, "range", range)?;
        let first = std::mem::replace(&mut pool.ip_range, range.to_owned());
        if !first.is_empty() {
            return Err(format!(
                "cannot configure multiple ranges ({range}, {first}) on the same subnet ({})",
                pool.subnet
            ));
        }
    }
    for gateway in gateways {
        let pool = pool_of(&mut pools, "gateway", gateway)?;
        let first = std::mem::replace(&mut pool.gateway, gateway.to_owned());
        if !first.is_empty() {
            return Err(format!(
                "cannot configure multiple gateways ({gateway}, {first}) for the same subnet ({})",
                pool.subnet
            ));
        }
    }
    for (name, address) in pairs(matches.list("aux-address")) {
        let pool = pool_of(&mut pools, "aux-address", &address)?;
        pool.auxiliary_addresses.insert(name, address);
    }
    Ok(pools)
}

fn check_overlap(subnets: &[&str]) -> Result<(), String> {
    for (at, subnet) in subnets.iter().enumerate() {
        for other in &subnets[..at] {
            if contains(subnet, other)? || contains(other, subnet)? {
                return Err("multiple overlapping subnet configuration is not supported".to_owned());
            }
        }
    }
    Ok(())
}

/// The pool whose subnet holds an address or range.
fn pool_of<'a>(
    pools: &'a mut [IpamConfig],
    what: &str,
    data: &str,
) -> Result<&'a mut IpamConfig, String> {
    for pool in pools {
        if contains(&pool.subnet, data)? {
            return Ok(pool);
        }
    }
    Err(format!("no matching subnet for {what} {data}"))
}

/// Whether `subnet` holds the address, or the address of the range, `data`.
fn contains(subnet: &str, data: &str) -> Result<bool, String> {
    let subnet = subnet
        .parse::<IpNet>()
        .map_err(|_| format!("invalid subnet: invalid CIDR address: {subnet}"))?;
    let address = if data.contains('/') {
        Some(parse_range(data)?.addr())
    } else {
        data.parse::<IpAddr>().ok()
    };
    Ok(address.is_some_and(|address| subnet.contains(&address)))
}

fn parse_range(text: &str) -> Result<IpNet, String> {
    text.parse()
        .map_err(|_| format!("invalid CIDR address: {text}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::flags::parse;

    fn ask(words: &[&str]) -> Result<Value, String> {
        let words: Vec<String> = words.iter().map(ToString::to_string).collect();
        request(&parse(&flags(), &words, true).unwrap()).map(|request| json!(request))
    }

    #[test]
    fn a_network_without_options_is_requested_as_by_docker() {
        assert_eq!(
            ask(&["-d", "overlay", "mynet"]).unwrap(),
            json!({"Driver": "overlay", "Scope": "", "IPAM": {"Driver": "default", "Options": {},
                "Config": []}, "Internal": false, "Attachable": false, "Ingress": false,
                "ConfigOnly": false, "ConfigFrom": null, "Options": {}, "Labels": {},
                "Name": "mynet"})
        );
    }

    #[test]
    fn a_configuration_network_is_requested_as_by_docker() {
        let only = ask(&["--config-only", "-o", "parent=eth0", "n"]).unwrap();
        assert_eq!(
            (&only["ConfigOnly"], &only["Driver"]),
            (&json!(true), &json!("bridge"))
        );
        let from = ask(&["-d=macvlan", "--scope=swarm", "--config-from=n", "m"]).unwrap();
        assert_eq!(
            (&from["ConfigFrom"], &from["Scope"]),
            (&json!({"Network": "n"}), &json!("swarm"))
        );
    }

    #[test]
    fn addresses_find_their_subnet() {
        let request = ask(&[
            "--subnet",
            "10.1.0.0/16,10.2.0.0/16",
            "--gateway",
            "10.2.0.9",
            "--ip-range",
            "10.1.5.0/24",
            "--aux-address",
            "a=10.1.0.7",
            "--ipv4",
            "n",
        ])
        .unwrap();
        assert_eq!(
            request["IPAM"]["Config"],
            json!([
                {"Subnet": "10.1.0.0/16", "IPRange": "10.1.5.0/24",
                 "AuxiliaryAddresses": {"a": "10.1.0.7"}},
                {"Subnet": "10.2.0.0/16", "Gateway": "10.2.0.9"},
            ])
        );
        assert_eq!(request["EnableIPv4"], true);
        assert!(request.get("EnableIPv6").is_none());
    }

    #[test]
    fn bad_addresses_have_dockers_texts() {
        for (words, text) in [
            (
                vec!["--gateway", "10.0.0.1", "n"],
                "every ip-range or gateway must have a corresponding subnet",
            ),
            (
                vec!["--subnet", "10.0.0.0/8", "--subnet", "10.1.0.0/16", "n"],
                "multiple overlapping subnet configuration is not supported",
            ),
            (
                vec!["--subnet", "10.0.0,10.1.0.0/16", "n"],
                "invalid subnet: invalid CIDR address: 10.0.0",
            ),
            (
                vec!["--subnet", "10.0.0.0/8", "--gateway", "11.0.0.1", "n"],
                "no matching subnet for gateway 11.0.0.1",
            ),
        ] {
            assert_eq!(ask(&words).unwrap_err(), text);
        }
    }
}
