//! A node's maps by their names, in the kernel or on the host.

use std::any::Any;

use anyhow::{Result, anyhow, bail};
use aya::Pod;
use swarm_abi::allow_list::AllowedKey;
use swarm_abi::maps::{GrantKey, NodeKey, RuleKey, names};
use swarm_ebpf::maps::tables;
use swarm_fake_kernel::btf_maps::{AnyMap, lpm_trie::Key};

/// The maps that the agent writes.
pub trait Maps {
    /// Writes one entry, as the agent does: the programs' caches are invalid afterwards.
    fn put<K: Pod, V: Pod>(&mut self, name: &str, key: K, value: V) -> Result<()>;
}

/// Writes one entry into a map of the machine that the thread has entered.
pub fn put<K: Pod, V: Pod>(name: &str, key: K, value: V) -> Result<()> {
    // The programs have a type of their own for the keys of tries.
    let (map, any): (_, &dyn Any) = (by_name(name)?, &key);
    let written = if let Some(rule) = any.downcast_ref::<RuleKey>() {
        map.put(&Key::new(rule.prefix_len, rule.traffic), &value)
    } else if let Some(range) = any.downcast_ref::<AllowedKey>() {
        map.put(&Key::new(range.prefix_len, range.client), &value)
    } else if let Some(grant) = any.downcast_ref::<GrantKey>() {
        map.put(&Key::new(grant.prefix_len, grant.server), &value)
    } else if let Some(node) = any.downcast_ref::<NodeKey>() {
        map.put(&Key::new(node.prefix_len, node.at), &value)
    } else {
        map.put(any, &value)
    };
    written.map_err(|code| anyhow!("map {name}: error {code}"))
}

fn by_name(name: &str) -> Result<&'static dyn AnyMap> {
    let map: &'static dyn AnyMap = match name {
        names::ENDPOINTS => &tables::ENDPOINTS,
        names::INTERFACES => &tables::INTERFACES,
        names::SOURCES => &tables::SOURCES,
        names::SERVICES => &tables::SERVICES,
        names::BACKENDS => &tables::BACKENDS,
        names::MAGLEV => &tables::MAGLEV,
        names::PUBLISHED => &tables::PUBLISHED,
        names::PEERS => &tables::PEERS,
        names::NODES => &tables::NODES,
        names::NICS => &tables::NICS,
        names::POLICY_RULES => &tables::POLICY_RULES,
        names::POLICY_RANGES => &tables::POLICY_RANGES,
        names::POLICY_GRANTS => &swarm_ebpf::maps::POLICY_GRANTS,
        names::LOCAL_ADDRESSES => &tables::LOCAL_ADDRESSES,
        other => bail!(
            "no test on the host has filled {other} before: name it in tests/packets/src/maps.rs"
        ),
    };
    Ok(map)
}
