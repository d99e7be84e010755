//! The subnets of a network, in requests and in responses.

use core::{fmt::Display, net::IpAddr, str::FromStr};
use std::collections::BTreeMap;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use swarm_model::types::{self, NetworkAllocation, NetworkSpec, Subnet};

use super::IpamConfig;
use crate::HttpError;

/// Docker's name for its built-in IPAM driver.
pub const DEFAULT_IPAM: &str = "default";

/// The name of a network's IPAM driver.
pub(crate) fn driver(spec: &NetworkSpec) -> &str {
    spec.ipam_plugin().unwrap_or(DEFAULT_IPAM)
}

/// An entry of a request with subnets `N` and addresses `A`.
struct Parsed<N, A> {
    subnet: N,
    gateway: Option<A>,
    range: Option<N>,
    reserved: BTreeMap<String, A>,
}

impl IpamConfig {
    fn parse<N, A>(self) -> Result<Parsed<N, A>, HttpError>
    where
        N: FromStr + Into<IpNet> + Copy,
        A: FromStr + Into<IpAddr> + Copy,
    {
        let subnet: N = exact_subnet(&self.subnet)?;
        let given = |text: String| Some(text).filter(|it| !it.is_empty());
        let reserved = self.auxiliary_addresses.into_iter().map(|(name, text)| {
            let invalid = |_| invalid_config(&format!("invalid auxiliary address {text}"));
            Ok((name, text.parse().map_err(invalid)?))
        });
        Ok(Parsed {
            subnet,
            gateway: (given(self.gateway).map(|it| gateway_in(subnet.into(), &it))).transpose()?,
            range: given(self.ip_range)
                .map(|it| exact_subnet(&it))
                .transpose()?,
            reserved: reserved.collect::<Result<_, HttpError>>()?,
        })
    }

    pub(super) fn into_ipv4(self) -> Result<types::IpamConfig, HttpError> {
        let Parsed {
            subnet,
            gateway,
            range,
            reserved,
        } = self.parse::<Ipv4Net, _>()?;
        let convert = |it: Ipv4Net| Subnet {
            address: it.addr(),
            prefix_len: it.prefix_len(),
        };
        Ok(types::IpamConfig {
            subnet: convert(subnet),
            gateway,
            range: range.map(convert),
            reserved,
        })
    }
}

/// The IPv6 side of a request: what is enabled, and what is only named. A subnet enables it, unless
/// `is_enabled` says otherwise.
pub(super) fn ipv6(
    is_enabled: Option<bool>,
    mut pools: Vec<IpamConfig>,
) -> Result<[Option<types::Ipv6Config>; 2], HttpError> {
    let Some(pool) = pools.pop() else {
        let enabled = (is_enabled == Some(true)).then(types::Ipv6Config::default);
        return Ok([enabled, None]);
    };
    if !pools.is_empty() {
        return Err(HttpError::invalid(
            "only one IPv6 subnet per network is supported",
        ));
    }
    let Parsed {
        subnet,
        gateway,
        range,
        reserved,
    } = pool.parse::<Ipv6Net, _>()?;
    let config = Some(types::Ipv6Config {
        subnet: Some(subnet.into()),
        gateway,
        range: range.map(Into::into),
        reserved,
    });
    Ok(if is_enabled == Some(false) {
        [None, config]
    } else {
        [config, None]
    })
}

fn entry<A: Display>(
    subnet: impl Display,
    gateway: Option<&A>,
    range: Option<impl Display>,
    reserved: Option<&BTreeMap<String, A>>,
) -> IpamConfig {
    let reserved = reserved.into_iter().flatten();
    IpamConfig {
        subnet: subnet.to_string(),
        ip_range: range.map_or_default(|it| it.to_string()),
        gateway: gateway.map_or_default(ToString::to_string),
        auxiliary_addresses: reserved
            .map(|(name, it)| (name.clone(), it.to_string()))
            .collect(),
    }
}

/// The entries of a network's subnets, with what the user has asked for.
pub(crate) fn pools(allocation: NetworkAllocation, spec: &NetworkSpec) -> Vec<IpamConfig> {
    let reserved = spec.ipam.first().map(|it| &it.reserved);
    let ipv4 = (!spec.no_ipv4).then(|| {
        entry(
            allocation.subnet,
            Some(&allocation.gateway).filter(|it| !it.is_unspecified()),
            spec.range(),
            reserved,
        )
    });
    let wanted = spec.ipv6.as_ref();
    let ipv6 = allocation.ipv6.map(|it| {
        entry(
            it.subnet,
            Some(&it.gateway).filter(|it| !it.is_unspecified()),
            wanted.and_then(|it| it.range),
            wanted.map(|it| &it.reserved),
        )
    });
    let disabled = spec.disabled_ipv6.as_ref().and_then(|it| {
        let (gateway, reserved) = (it.gateway.as_ref(), Some(&it.reserved));
        Some(entry(it.subnet?, gateway, it.range, reserved))
    });
    ipv4.into_iter().chain(ipv6).chain(disabled).collect()
}

fn invalid_config(reason: &str) -> HttpError {
    HttpError::invalid(format!("invalid network config:\n{reason}"))
}

/// Parses a gateway, which must be an address of its subnet.
fn gateway_in<A: FromStr + Into<IpAddr> + Copy>(subnet: IpNet, text: &str) -> Result<A, HttpError> {
    let invalid = |what: &str| invalid_config(&format!("invalid gateway {text}: {what}"));
    let gateway: A = text.parse().map_err(|_| invalid("invalid address"))?;
    if subnet.contains(&gateway.into()) {
        Ok(gateway)
    } else {
        Err(invalid(&format!(
            "parent subnet {subnet} doesn't contain this address"
        )))
    }
}

/// Parses a network's subnet. If host bits are set, this is an error and they are not cleared.
fn exact_subnet<N: FromStr + Into<IpNet> + Copy>(text: &str) -> Result<N, HttpError> {
    let invalid = |what: &str| invalid_config(&format!("invalid subnet {text}: {what}"));
    let subnet: N = text
        .parse()
        .map_err(|_| invalid("invalid CIDR block notation"))?;
    let network = subnet.into().trunc();
    if network == subnet.into() {
        Ok(subnet)
    } else {
        Err(invalid(&format!("it should be {network}")))
    }
}
