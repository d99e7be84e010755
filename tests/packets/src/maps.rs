//! A node's maps by their names, in the kernel or on the host.

use anyhow::{Result, anyhow, bail};
use aya::Pod;
use swarm_common::maps::names;
use swarm_ebpf::maps;
use swarm_fake_kernel::btf_maps::AnyMap;

/// The maps that the agent writes.
pub trait Maps {
    /// Writes one entry, as the agent does: the programs' caches are invalid afterwards.
    fn put<K: Pod, V: Pod>(&mut self, name: &str, key: K, value: V) -> Result<()>;
}

/// Writes one entry into a map of the machine that the thread has entered.
pub fn put<K: Pod, V: Pod>(name: &str, key: K, value: V) -> Result<()> {
    let written = by_name(name)?.put(&key, &value);
    written.map_err(|code| anyhow!("map {name}: error {code}"))
}

fn by_name(name: &str) -> Result<&'static dyn AnyMap> {
    let map: &'static dyn AnyMap = match name {
        names::ENDPOINTS => &maps::ENDPOINTS,
        names::INTERFACES => &maps::INTERFACES,
        names::SOURCES => &maps::SOURCES,
        names::SERVICES => &maps::SERVICES,
        names::BACKENDS => &maps::BACKENDS,
        names::MAGLEV => &maps::MAGLEV,
        names::PUBLISHED => &maps::PUBLISHED,
        names::PEERS => &maps::PEERS,
        names::LOCAL_ADDRESSES => &maps::LOCAL_ADDRESSES,
        other => bail!(
            "no test on the host has filled {other} before: name it in tests/packets/src/maps.rs"
        ),
    };
    Ok(map)
}
