//! Checks the replies of plugins.

use alloc::{format, string::String};
use core::net::Ipv4Addr;

use swarm_model::{
    agent_call::{PluginFailure, PluginFault},
    requests::Leftover,
    store::{Store, size_of},
    types::{DriverState, Network, PluginPool, Subnet},
};

use super::{Call, Fact, Purpose, Reply, protocol::GATEWAY};
use crate::allocator::clashing_network;

/// Most bytes of a pool's identifier or a driver's options. Both are stored.
const MAX_STATE_BYTES: usize = 64 * 1024;
/// Most characters of an error, which every waiting task shows.
const MAX_ERROR: usize = 512;

/// What follows from the outcome of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// What to store.
    pub fact: Fact,
    /// What the plugin has allocated. It has to be released if the fact is a failure or a mere
    /// confirmation, or cannot be stored.
    pub allocated: Option<Leftover>,
}

/// Whether the plugin has replied with an error. Otherwise the call may not have reached it.
pub(super) fn is_refusal(failure: &PluginFailure) -> bool {
    matches!(failure.fault, PluginFault::Refused | PluginFault::NoMethod)
}

pub(super) fn judge(
    store: &Store,
    network: &Network,
    call: &Call,
    outcome: &Result<Reply, PluginFailure>,
) -> Verdict {
    let failed = |text: &str| Fact::Failed(text.chars().take(MAX_ERROR).collect());
    // A release that is repeated after an election may be refused, because the first was done.
    let is_done = outcome.as_ref().err().is_none_or(is_refusal);
    let fact = match (call, outcome) {
        (Call::ReleaseAddress(address), _) if is_done => Ok(Fact::Released(*address)),
        (Call::ReleasePool, _) if is_done => Ok(Fact::PoolReleased),
        (Call::FreeNetwork, _) if is_done => Ok(Fact::Freed),
        // A router may have it, or Docker's network from which this one is imported.
        (Call::RequestAddress(Purpose::Gateway, Some(address)), Err(failure))
            if failure.fault == PluginFault::Refused =>
        {
            Ok(Fact::SharedGateway(*address))
        }
        (_, Err(failure)) => Ok(failed(&failure.message)),
        (Call::RequestPool(_), Ok(reply)) => pool(store, network, reply).map(Fact::Pool),
        (Call::RequestAddress(purpose, wanted), Ok(reply)) => {
            address(network, *wanted, &reply.address).map(|it| Fact::Granted(*purpose, it))
        }
        (Call::AllocateNetwork, Ok(reply)) => driver_state(reply).map(Fact::Allocated),
        (
            Call::AddressSpaces | Call::ReleaseAddress(_) | Call::ReleasePool | Call::FreeNetwork,
            Ok(_),
        ) => Ok(Fact::Confirmed),
    };
    let fact = fact.unwrap_or_else(|reason| {
        let (plugin, method) = (call.plugin(network), call.method().name());
        failed(&format!(
            "plugin {plugin}: {method}: invalid reply: {reason}"
        ))
    });
    let allocated = (outcome.as_ref().ok()).and_then(|reply| allocated(network, call, reply));
    Verdict { fact, allocated }
}

fn allocated(network: &Network, call: &Call, reply: &Reply) -> Option<Leftover> {
    let (pool, address) = match call {
        Call::RequestPool(_) if !reply.pool_id.is_empty() => (reply.pool_id.clone(), None),
        Call::RequestAddress(..) => {
            let pool = network.plugins.pool.as_ref()?;
            (pool.id.clone(), Some(parse(&reply.address)?))
        }
        Call::AllocateNetwork => (String::new(), None),
        Call::AddressSpaces
        | Call::RequestPool(_)
        | Call::ReleaseAddress(_)
        | Call::ReleasePool
        | Call::FreeNetwork => return None,
    };
    Some(Leftover {
        network: network.id.clone(),
        plugin: call.plugin(network).into(),
        pool,
        address,
    })
}

fn pool(store: &Store, network: &Network, reply: &Reply) -> Result<PluginPool, String> {
    if !(1..=MAX_STATE_BYTES).contains(&reply.pool_id.len()) {
        return Err("its PoolID is missing or too long".into());
    }
    let subnet = reply.pool.parse::<Subnet>().ok();
    let Some(subnet) = subnet.filter(|it| (8..=29).contains(&it.prefix_len)) else {
        let text = &reply.pool;
        return Err(format!(
            "{text:?} is no IPv4 subnet with a prefix of 8 to 29 bits"
        ));
    };
    if let Some(wanted) = network.named_subnet().filter(|it| *it != subnet) {
        return Err(format!("the pool is {subnet} instead of {wanted}"));
    }
    if let Some(other) = clashing_network(store, &network.spec, subnet) {
        let name = &other.spec.annotations.name;
        return Err(format!("the pool {subnet} overlaps with network {name}"));
    }
    let is_named = network.spec.ipam.iter().any(|it| it.gateway.is_some());
    let offered = reply.data.as_ref().and_then(|data| data.get(GATEWAY));
    let gateway = offered.filter(|_| !is_named).map(|text| {
        let gateway = parse(text).filter(|it| is_host(subnet, *it));
        gateway.ok_or_else(|| format!("the gateway {text:?} is no host address of {subnet}"))
    });
    let gateway = gateway.transpose()?;
    Ok(PluginPool {
        id: reply.pool_id.clone(),
        subnet,
        gateway,
        granted: gateway.into_iter().collect(),
        spare: None,
    })
}

fn address(network: &Network, wanted: Option<Ipv4Addr>, text: &str) -> Result<Ipv4Addr, String> {
    let (Some(address), Some(pool)) = (parse(text), &network.plugins.pool) else {
        return Err(format!("{text:?} is no IPv4 address"));
    };
    if let Some(wanted) = wanted.filter(|it| *it != address) {
        Err(format!("the address is {address} instead of {wanted}"))
    } else if !is_host(pool.subnet, address) {
        Err(format!("{address} is no host address of {}", pool.subnet))
    } else if pool.granted.contains(&address) {
        Err(format!("{address} is already in use"))
    } else {
        Ok(address)
    }
}

fn driver_state(reply: &Reply) -> Result<DriverState, String> {
    let options = reply.options.clone().unwrap_or_default();
    if size_of(&options) > MAX_STATE_BYTES {
        return Err(format!("its options exceed {MAX_STATE_BYTES} bytes"));
    }
    Ok(DriverState { options })
}

/// Reads `address/prefix`. The pool has the prefix length that counts.
fn parse(text: &str) -> Option<Ipv4Addr> {
    text.split('/').next()?.parse().ok()
}

fn is_host(subnet: Subnet, address: Ipv4Addr) -> bool {
    let (first, last) = subnet.hosts_in(None);
    (subnet.host(first)..=subnet.host(last)).contains(&address)
}
