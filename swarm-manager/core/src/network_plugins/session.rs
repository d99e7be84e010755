//! Chooses the next call about a network.

use alloc::{
    collections::{BTreeSet, VecDeque},
    string::String,
};
use core::net::Ipv4Addr;

use swarm_model::{
    agent_call::PluginFailure,
    id::NetworkId,
    store::Store,
    types::{EndpointMode, Network, PluginPool, Service, TaskState},
};

use super::{
    Call, Fact, Purpose, Reply, Verdict, find, removed,
    reply::{is_refusal, judge},
};

/// What to do next for a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Make this call, and pass its outcome to [`Session::conclude`].
    Call(Call),
    /// Store this.
    Record(Fact),
    /// Nothing, until the store changes.
    Wait,
}

/// What one leader has told its plugins about one network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    id: NetworkId,
    /// The IPAM plugin's global address space.
    space: Option<String>,
    /// The calls that request again what earlier leaders were given. As in Docker, a plugin that
    /// keeps its state on its own host learns it in this way.
    replay: VecDeque<Call>,
}

impl Session {
    /// The session of a new leader.
    pub fn new(store: &Store, id: &NetworkId) -> Self {
        let mut replay = VecDeque::new();
        if let Some(state) = store.network(id).map(|it| &it.plugins) {
            if let Some(pool) = &state.pool {
                replay.push_back(Call::RequestPool(String::new()));
                replay.extend(pool.granted.iter().map(|address| {
                    let purpose = if pool.gateway == Some(*address) {
                        Purpose::Gateway
                    } else {
                        Purpose::Other
                    };
                    Call::RequestAddress(purpose, Some(*address))
                }));
            }
            replay.extend(state.driver.as_ref().map(|_| Call::AllocateNetwork));
        }
        Self {
            id: id.clone(),
            space: None,
            replay,
        }
    }

    /// The next step. The addresses in `promised` are on their way to standalone containers.
    pub fn next(&mut self, store: &Store, promised: &[Ipv4Addr]) -> Next {
        let next = if let Some(network) = store.network(&self.id) {
            let replayed = self.replay.front().cloned().map(Next::Call);
            replayed.or_else(|| serve(store, network, promised))
        } else {
            self.replay.clear();
            find(store, &self.id).and_then(|network| dismantle(store, network))
        };
        match next {
            Some(Next::Call(Call::RequestPool(_))) => {
                Next::Call((self.space.clone()).map_or(Call::AddressSpaces, Call::RequestPool))
            }
            Some(other) => other,
            None => Next::Wait,
        }
    }

    /// Judges the outcome of a call, which was made for `network`.
    pub fn conclude(
        &mut self,
        store: &Store,
        network: &Network,
        call: &Call,
        outcome: &Result<Reply, PluginFailure>,
    ) -> Verdict {
        let mut verdict = judge(store, network, call, outcome);
        if *call == Call::AddressSpaces {
            let reply = outcome.as_ref().ok();
            self.space = reply.map(|it| it.global_default_address_space.clone());
        } else if outcome.as_ref().err().is_none_or(is_refusal)
            && self.replay.pop_front().is_some()
            && !matches!(verdict.fact, Fact::Pool(_))
        {
            // A plugin whose state all managers share refuses what it has allocated already.
            verdict.fact = Fact::Confirmed;
        }
        verdict
    }
}

/// The next step for a network that exists.
fn serve(store: &Store, network: &Network, promised: &[Ipv4Addr]) -> Option<Next> {
    let pool = network.plugins.pool.as_ref();
    if network.spec.ipam_plugin().is_some() && pool.is_none() {
        let request = Next::Call(Call::RequestPool(String::new()));
        return (!awaits_predecessor(store, network)).then_some(request);
    }
    if let Some(call) = pool.and_then(|pool| fixed_address(network, pool)) {
        return Some(Next::Call(call));
    }
    if !network.is_allocated() {
        // The driver needs the subnet, which the allocator stores.
        return (network.allocation).map(|_| Next::Call(Call::AllocateNetwork));
    }
    let pool = pool?;
    let kept = (network
        .spec
        .reserved()
        .chain(pool.gateway)
        .chain(pool.spare))
    .chain(promised.iter().copied());
    if let Some(address) = unused(store, network, kept) {
        return Some(Next::Call(Call::ReleaseAddress(address)));
    }
    match (pool.spare, is_address_wanted(store, network)) {
        (None, true) => Some(Next::Call(Call::RequestAddress(Purpose::Spare, None))),
        (Some(_), false) => Some(Next::Record(Fact::SpareUnneeded)),
        // The error of a call that is not repeated would be shown by the next task.
        (None, false) | (Some(_), true) => {
            (!network.plugins.error.is_empty()).then_some(Next::Record(Fact::Confirmed))
        }
    }
}

/// Whether a removed network still has the subnet that this one asks for.
fn awaits_predecessor(store: &Store, network: &Network) -> bool {
    let others = removed(store).filter(|it| it.spec.ipam_driver == network.spec.ipam_driver);
    let mut pools = others.filter_map(|it| it.plugins.pool.as_ref());
    (network.named_subnet()).is_some_and(|wanted| pools.any(|it| it.subnet.overlaps(wanted)))
}

/// The request for a reserved address or the gateway, if one is missing. The reserved ones come
/// first, so that the plugin does not choose one of them as the gateway.
fn fixed_address(network: &Network, pool: &PluginPool) -> Option<Call> {
    let gateway = network.spec.ipam.first().and_then(|it| it.gateway);
    let mut reserved = network.spec.reserved();
    match reserved.find(|it| !pool.granted.contains(it) && gateway != Some(*it)) {
        Some(address) => Some(Call::RequestAddress(Purpose::Other, Some(address))),
        None => (pool.gateway.is_none()).then_some(Call::RequestAddress(Purpose::Gateway, gateway)),
    }
}

/// A granted address that has no holder and is not among `kept`.
fn unused(
    store: &Store,
    network: &Network,
    kept: impl Iterator<Item = Ipv4Addr>,
) -> Option<Ipv4Addr> {
    let held = store.address_holders(&network.id).map(|(it, _)| it);
    let used: BTreeSet<Ipv4Addr> = held.chain(kept).collect();
    let pool = network.plugins.pool.as_ref()?;
    pool.granted.difference(&used).next().copied()
}

/// Whether a task waits for its address on the network, or a service for its virtual IP.
fn is_address_wanted(store: &Store, network: &Network) -> bool {
    let lacks_vip = |service: &Service| {
        let mode = service.spec.endpoint.as_ref().map(|it| it.mode);
        let mut vips = service.endpoint.iter().flat_map(|it| &it.virtual_ips);
        mode.unwrap_or_default() == EndpointMode::Vip && !vips.any(|it| it.network == network.id)
    };
    let mut new = (store.tasks()).filter(|it| it.status.state == TaskState::New && it.is_wanted());
    (!network.spec.driver.bypasses_data_path()
        && store.services_of_network(&network.id).any(lacks_vip))
        || new.any(|task| task.spec.networks.iter().any(|it| it.network == network.id))
}

/// The next step for a removed network. Its last tasks may still be stopping.
fn dismantle(store: &Store, network: &Network) -> Option<Next> {
    if store.address_holders(&network.id).next().is_some() {
        return None;
    }
    let call = match &network.plugins.pool {
        _ if network.spec.has_global_driver && network.allocation.is_some() => Call::FreeNetwork,
        Some(pool) => match pool.granted.last() {
            Some(address) => Call::ReleaseAddress(*address),
            None => Call::ReleasePool,
        },
        None => return Some(Next::Record(Fact::Gone)),
    };
    Some(Next::Call(call))
}
