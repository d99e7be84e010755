//! Checks what goes into a container's `/etc/hostname`, `/etc/hosts` and `/etc/resolv.conf`.

use alloc::{format, string::String};
use core::net::IpAddr;

use crate::error::{Code, ControlError};
use crate::{
    spec_templates,
    types::{ContainerSpec, HOST_GATEWAY, ServiceSpec},
};

/// A service that an earlier release has `stored` with the same fault can still be updated.
pub fn check_service(spec: &ServiceSpec, stored: Option<&ServiceSpec>) -> Result<(), ControlError> {
    let fault = |spec| {
        spec_templates::example(spec)
            .and_then(|it| check(&it))
            .err()
    };
    match fault(spec) {
        Some(text) if stored.and_then(fault).as_ref() != Some(&text) => {
            Err(ControlError::new(Code::InvalidArgument, text))
        }
        Some(_) | None => Ok(()),
    }
}

/// Refuses invalid addresses, and text that would begin another line.
pub fn check(spec: &ContainerSpec) -> Result<(), String> {
    single_line("hostname", &spec.hostname)?;
    for entry in &spec.hosts {
        host(entry)?;
    }
    // An unset variable of a stack file leaves an empty entry, which Docker skips.
    for server in spec.dns.nameservers.iter().filter(|text| !text.is_empty()) {
        single_line("DNS server", server)?;
        let address = match server.split_once('%') {
            Some((address, zone)) if address.contains(':') && !zone.is_empty() => address,
            Some(_) | None => server,
        };
        if address.parse::<IpAddr>().is_err() {
            return Err(format!("invalid DNS server {server:?}: not an IP address"));
        }
    }
    for domain in &spec.dns.search {
        single_line("DNS search domain", domain)?;
    }
    let mut options = spec.dns.options.iter();
    options.try_for_each(|option| single_line("DNS option", option))
}

fn host(entry: &str) -> Result<(), String> {
    single_line("extra host", entry)?;
    let mut words = entry.split_whitespace();
    let (Some(address), Some(_name)) = (words.next(), words.next()) else {
        return Err(format!(
            "bad format for add-host: {entry:?}: it needs an IP address and a name"
        ));
    };
    if address != HOST_GATEWAY && address.parse::<IpAddr>().is_err() {
        return Err(format!("invalid IP address in add-host: {address:?}"));
    }
    Ok(())
}

fn single_line(what: &str, text: &str) -> Result<(), String> {
    if text.contains(|c: char| c.is_control() && c != '\t') {
        return Err(format!(
            "invalid {what} {text:?}: it contains a control character"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_fault_does_not_block_an_update() {
        let mut spec = ServiceSpec::replicated("web", "web:1", 1);
        let valid = spec.clone();
        spec.task.container.hosts.push("not-an-ip db".into());
        assert!(check_service(&spec, Some(&valid)).is_err());
        assert_eq!(check_service(&spec, Some(&spec)), Ok(()));
    }

    #[test]
    fn addresses_are_addresses_and_no_text_begins_a_line() {
        for (field, text, refusal) in [
            ("host", "192.0.2.7 db sql", ""),
            ("host", "2001:db8::1\tdb", ""),
            ("host", "host-gateway host.docker.internal", ""),
            ("host", "not-an-ip db", "invalid IP address in add-host"),
            ("host", "db:192.0.2.7", "bad format for add-host"),
            (
                "host",
                "192.0.2.7 db\n192.0.2.8 other",
                "invalid extra host",
            ),
            ("server", "192.0.2.7", ""),
            ("server", "fe80::1%eth0", ""),
            ("server", "", ""),
            ("server", "dns.example", "invalid DNS server"),
            ("server", "fe80::1%a\nsearch b", "invalid DNS server"),
            ("search", "example.org", ""),
            ("search", "a\nnameserver ::1", "invalid DNS search domain"),
            ("option", "ndots:2\r", "invalid DNS option"),
            ("hostname", "db.example.org", ""),
            ("hostname", "db\n192.0.2.8 other", "invalid hostname"),
        ] {
            let mut spec = ContainerSpec::default();
            match field {
                "host" => spec.hosts.push(text.into()),
                "server" => spec.dns.nameservers.push(text.into()),
                "search" => spec.dns.search.push(text.into()),
                "option" => spec.dns.options.push(text.into()),
                _ => spec.hostname = text.into(),
            }
            let error = check(&spec).err().unwrap_or_default();
            assert!(error.starts_with(refusal), "{text:?}: {error}");
            assert_eq!(error.is_empty(), refusal.is_empty(), "{text:?}: {error}");
        }
    }
}
