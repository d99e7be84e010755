//! `--network NAME` and `--network name=N,alias=A,driver-opt=k=v`.

use swarm_api::container::create::{EndpointIpam, EndpointSettings};
use swarm_api::swarm::task_spec::NetworkAttachmentConfig;

use super::{csv, publish};

/// A network of a service. The target is its name or identifier as the user wrote it.
pub(crate) fn parse(text: &str) -> Result<NetworkAttachmentConfig, String> {
    let (target, settings) = read(text, true)?;
    Ok(NetworkAttachmentConfig {
        target,
        aliases: settings.aliases,
        driver_opts: settings.driver_opts,
    })
}

/// A network of a standalone container, and the container's settings on it.
pub(crate) fn endpoint(text: &str) -> Result<(String, EndpointSettings), String> {
    read(text, false)
}

fn read(text: &str, of_service: bool) -> Result<(String, EndpointSettings), String> {
    let (mut name, mut settings) = (String::new(), EndpointSettings::default());
    if !publish::has_field(text) {
        return Ok((text.to_owned(), settings));
    }
    for field in csv::split(text)? {
        let lower = field.to_lowercase();
        let (key, value) = lower
            .split_once('=')
            .filter(|(key, _)| !key.is_empty())
            .ok_or_else(|| format!("invalid field {field}"))?;
        let (key, value) = (key.trim(), value.trim().to_owned());
        match key {
            "name" => name = value,
            "alias" => settings.aliases.push(value),
            "driver-opt" => settings.driver_opts.extend([driver_option(&value)?]),
            // Docker's client accepts these keys for a service, and drops them.
            "ip" | "ip6" | "mac-address" | "link-local-ip" | "gw-priority" if of_service => {
                return Err(format!("{key} is not supported for services"));
            }
            "ip" => ipam(&mut settings).ipv4_address = value,
            "ip6" => ipam(&mut settings).ipv6_address = value,
            "link-local-ip" => ipam(&mut settings).link_local_ips.push(value),
            "mac-address" => settings.mac_address = value,
            "gw-priority" => {
                let invalid = |_| format!("invalid gw-priority ({value}): invalid syntax");
                settings.gw_priority = value.parse().map_err(invalid)?;
            }
            other => return Err(format!("invalid field key {other}")),
        }
    }
    if name.is_empty() {
        return Err("network name/id is not specified".to_owned());
    }
    Ok((name, settings))
}

fn ipam(settings: &mut EndpointSettings) -> &mut EndpointIpam {
    settings.ipam_config.get_or_insert_default()
}

pub(crate) fn driver_option(text: &str) -> Result<(String, String), String> {
    let (name, option) = text
        .split_once('=')
        .filter(|(name, _)| !name.is_empty())
        .ok_or("invalid key value pair format in driver options")?;
    Ok((name.trim().to_owned(), option.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_named_alone_or_with_options() {
        assert_eq!(parse("Back").unwrap().target, "Back");
        let network = parse("name=back,alias=db,alias=sql,driver-opt=a=b").unwrap();
        assert_eq!(network.target, "back");
        assert_eq!(network.aliases, ["db", "sql"]);
        assert_eq!(network.driver_opts["a"], "b");
        for (text, error) in [
            ("alias=x", "network name/id is not specified"),
            ("name=x,foo=y", "invalid field key foo"),
            (
                "name=x,driver-opt=y",
                "invalid key value pair format in driver options",
            ),
            ("name=x,y", "invalid field y"),
            ("name=x,ip=1", "ip is not supported for services"),
        ] {
            assert_eq!(parse(text).unwrap_err(), error, "{text}");
        }
    }
}
