//! `--network NAME` and `--network name=N,alias=A,driver-opt=k=v`.

use swarm_api::swarm::task_spec::NetworkAttachmentConfig;

use super::{csv, publish};

/// Reads one flag value. The target is the network's name or identifier as the user wrote it.
pub(crate) fn parse(text: &str) -> Result<NetworkAttachmentConfig, String> {
    let mut network = NetworkAttachmentConfig::default();
    if !publish::has_field(text) {
        text.clone_into(&mut network.target);
        return Ok(network);
    }
    for field in csv::split(text)? {
        let lower = field.to_lowercase();
        let (key, value) = lower
            .split_once('=')
            .filter(|(key, _)| !key.is_empty())
            .ok_or_else(|| format!("invalid field {field}"))?;
        let value = value.trim();
        match key.trim() {
            "name" => value.clone_into(&mut network.target),
            "alias" => network.aliases.push(value.to_owned()),
            "driver-opt" => network.driver_opts.extend([driver_option(value)?]),
            // Docker's client accepts these keys, which are for containers, and drops them.
            "ip" | "ip6" | "mac-address" | "link-local-ip" | "gw-priority" => {
                return Err(format!("{} is not supported for services", key.trim()));
            }
            other => return Err(format!("invalid field key {other}")),
        }
    }
    if network.target.is_empty() {
        return Err("network name/id is not specified".to_owned());
    }
    Ok(network)
}

fn driver_option(text: &str) -> Result<(String, String), String> {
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
