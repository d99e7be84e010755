//! The programs, loaded but attached nowhere: runs one packet and reads verdict, bytes and
//! counters.

use std::os::fd::{AsFd as _, AsRawFd as _};
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow};
use aya::maps::lpm_trie::{Key, LpmTrie};
use aya::maps::{Array, HashMap, Map, MapData, PerCpuArray, PerCpuValues};
use aya::programs::{CgroupSockAddr, SchedClassifier, SockOps, TestRun as _, TestRunOptions, Xdp};
use aya::{Ebpf, EbpfLoader, Pod};
use aya_obj::generated::{BPF_F_TEST_SKB_CHECKSUM_COMPLETE, bpf_attr__bindgen_ty_7, bpf_cmd};
use nix::{errno::Errno, libc};
use swarm_abi::allow_list::{AllowedClient, AllowedKey, AllowedValue};
use swarm_abi::config::{CONFIG_GLOBAL, Config};
use swarm_abi::conntrack::table;
use swarm_abi::maps::{
    Counter, DropCount, Meta, NodePort, NodeValue, PublishedKey, PublishedValue, VipClient, names,
    vip_client,
};
use swarm_abi::verdict::{COUNTERS, DropReason, Program, Verdict};
use swarm_agent_datapath::{BanMaps, FlowTable};
pub use swarm_agent_datapath::{OBJECT, link_tables};
use swarm_model::bans::BanPlan;
use swarm_model::types::Ban;
use swarm_tests_packets::maps::Maps;

/// Programs at traffic control hooks.
pub const CLASSIFIERS: [&str; 3] = [
    "tc_task_ingress",
    "tc_underlay_ingress",
    "tc_tunnel_ingress",
];
/// The program in NICs' drivers.
pub const XDP: &str = "xdp_underlay_ingress";
/// The program for the states of TCP sockets.
pub const SOCK_OPS: &str = "track_sockets";
/// Programs for the addresses of sockets, at the root cgroup.
pub const CGROUP: [&str; 8] = [
    "connect4",
    "sendmsg4",
    "sendmsg6",
    "recvmsg4",
    "getpeername4",
    "connect6",
    "recvmsg6",
    "getpeername6",
];

/// Index of `lo`, which every network namespace has.
const LOOPBACK: u32 = 1;

/// The beginning of a `struct __sk_buff`, which ends with this `ifindex`.
fn context_on(ifindex: u32) -> Vec<u8> {
    [&[0; 40][..], &ifindex.to_ne_bytes()].concat()
}

/// Loaded programs with their own maps.
#[derive(Debug)]
pub struct Fixture {
    /// For maps this type has no method for.
    pub ebpf: Ebpf,
    pub(crate) flows: FlowTable,
}

/// The result of one packet.
#[derive(Debug, PartialEq, Eq)]
pub struct Outcome {
    /// -1 next, 2 drop, 7 redirect.
    pub action: i32,
    /// The packet afterwards.
    pub packet: Vec<u8>,
    /// Verdicts that were counted.
    pub verdicts: Vec<(Program, Verdict)>,
    /// Drops that were counted.
    pub drops: Vec<DropReason>,
}

impl Maps for Fixture {
    fn put<K: Pod, V: Pod>(&mut self, name: &str, key: K, value: V) -> Result<()> {
        if let Some(Map::LpmTrie(trie)) = self.ebpf.map(name) {
            // The system call is the same, and these keys begin with their prefix length.
            let data = MapData::from_fd(trie.fd().as_fd().try_clone_to_owned()?)?;
            HashMap::try_from(Map::HashMap(data))?.insert(&key, &value, 0)?;
            return self.raise_generation();
        }
        Self::put(self, name, key, value)
    }
}

impl Fixture {
    /// Makes the maps, and prepares the programs with this configuration.
    pub fn load(config: &Config) -> Result<Self> {
        let mut ebpf = EbpfLoader::new()
            .override_global(CONFIG_GLOBAL, config, true)
            .map_max_entries(
                names::FLOW_RECORDS,
                config.flows.sets * u32::try_from(table::WAYS)?,
            )
            .map_max_entries(names::FLOW_SETS, table::elements(config.flows.sets))
            .load(OBJECT)?;
        link_tables(&ebpf)?;
        let layout = ebpf.map_mut(names::FLOW_LAYOUT).context("no layout")?;
        Array::try_from(layout)?.set(0, &config.flows, 0)?;
        let descriptor =
            |name| -> Result<_> { Ok(map_data(&ebpf, name)?.fd().as_fd().try_clone_to_owned()?) };
        let flows = FlowTable::new(
            descriptor(names::FLOW_RECORDS)?,
            descriptor(names::FLOW_SETS)?,
            config.flows,
        );
        Ok(Self { ebpf, flows })
    }

    /// A program that has passed the verifier. It is loaded at its first use, which takes seconds
    /// under emulation.
    pub fn program(&mut self, name: &str) -> Result<&mut aya::programs::Program> {
        let program = self.ebpf.program_mut(name);
        let program = program.ok_or_else(|| anyhow!("no program {name}"))?;
        if program.fd().is_err() {
            let loaded = match name {
                XDP => <&mut Xdp>::try_from(&mut *program)?.load(),
                SOCK_OPS => <&mut SockOps>::try_from(&mut *program)?.load(),
                _ if CGROUP.contains(&name) => {
                    <&mut CgroupSockAddr>::try_from(&mut *program)?.load()
                }
                _ => <&mut SchedClassifier>::try_from(&mut *program)?.load(),
            };
            loaded.with_context(|| format!("program {name}"))?;
        }
        Ok(program)
    }

    /// Has the verifier check every program of the object.
    pub fn with_all_programs(mut self) -> Result<Self> {
        let names = self.ebpf.programs().map(|(name, _)| name.to_owned());
        for name in names.collect::<Vec<_>>() {
            self.program(&name)?;
        }
        Ok(self)
    }

    /// Raises the generation, which invalidates the programs' caches, as the agent does after every
    /// change.
    pub fn raise_generation(&mut self) -> Result<()> {
        let map = self.ebpf.map_mut(names::META).context("no meta")?;
        let mut array: Array<_, Meta> = Array::try_from(map)?;
        let meta = array.get(&0, 0)?;
        // The programs stay with the tables themselves, and no test here has an IPsec policy.
        let (flips, flags) = (meta.flips + 2, meta.flags | Meta::NO_IPSEC);
        Ok(array.set(
            0,
            &Meta {
                flips,
                flags,
                ..meta
            },
            0,
        )?)
    }

    /// A hash map of the object; raises the generation, because the caller is about to change it.
    pub fn map<K: Pod, V: Pod>(&mut self, name: &str) -> Result<HashMap<&mut MapData, K, V>> {
        self.raise_generation()?;
        self.map_quietly(name)
    }

    /// The same without raising the generation.
    pub fn map_quietly<K: Pod, V: Pod>(
        &mut self,
        name: &str,
    ) -> Result<HashMap<&mut MapData, K, V>> {
        let map = self
            .ebpf
            .map_mut(name)
            .ok_or_else(|| anyhow!("no map {name}"))?;
        Ok(HashMap::try_from(map)?)
    }

    /// Writes one entry.
    pub fn put<K: Pod, V: Pod>(&mut self, name: &str, key: K, value: V) -> Result<()> {
        self.map(name)?
            .insert(&key, &value, 0)
            .with_context(|| format!("map {name}"))
    }

    /// One entry of a per-CPU array, as each CPU has it.
    pub fn on_each_cpu<V: Pod>(&self, name: &str, index: u32) -> Result<Vec<V>> {
        let map = self
            .ebpf
            .map(name)
            .with_context(|| format!("no map {name}"))?;
        let array: PerCpuArray<_, V> = PerCpuArray::try_from(map)?;
        Ok(array.get(&index, 0)?.iter().copied().collect())
    }

    /// Gives every CPU the same value in one entry of a per-CPU array.
    pub fn set_on_each_cpu<V: Pod>(&mut self, name: &str, index: u32, value: V) -> Result<()> {
        let values = PerCpuValues::try_from(vec![
            value;
            aya::util::nr_cpus().map_err(|(_, error)| error)?.get()
                as usize
        ])?;
        let map = self
            .ebpf
            .map_mut(name)
            .with_context(|| format!("no map {name}"))?;
        let mut array: PerCpuArray<_, V> = PerCpuArray::try_from(map)?;
        Ok(array.set(index, values, 0)?)
    }

    /// Lets only these subnets reach a published port; without any, no client.
    pub fn allow(&mut self, key: PublishedKey, sources: &[([u8; 4], u8)]) -> Result<()> {
        const LIST: u32 = 1;
        let mut published = self.map::<PublishedKey, PublishedValue>(names::PUBLISHED)?;
        let mut value = published.get(&key, 0)?;
        value.allow_list = LIST;
        published.insert(&key, &value, 0)?;
        let map = self.ebpf.map_mut(names::ALLOWED).context("no allowed")?;
        let mut allowed: LpmTrie<_, AllowedClient, AllowedValue> = LpmTrie::try_from(map)?;
        let present: Vec<_> = allowed.keys().collect::<Result<_, _>>()?;
        for entry in present {
            allowed.remove(&entry)?;
        }
        for (first, prefix_len) in sources {
            let subnet = AllowedKey::subnet(LIST, swarm_abi::Addr::v4(*first), *prefix_len);
            let entry = Key::new(subnet.prefix_len, subnet.client);
            allowed.insert(&entry, &AllowedValue::default(), 0)?;
        }
        Ok(())
    }

    /// Replaces the bans, as an agent does that has just started.
    pub fn ban(&mut self, bans: &[Ban]) -> Result<()> {
        let open = |name| -> Result<Map> {
            let same = map_data(&self.ebpf, name)?
                .fd()
                .as_fd()
                .try_clone_to_owned()?;
            Ok(Map::from_map_data(MapData::from_fd(same)?)?)
        };
        let mut maps = BanMaps::new(open(names::BANS)?, open(names::BAN_FILTER)?)?;
        maps.apply(&Arc::new(BanPlan::new(bans)))?;
        self.raise_generation()
    }

    /// Records in the maps that the task behind an interface is attached to a subnet.
    pub fn has_task_in(&mut self, ifindex: u32, first: [u8; 4], prefix_len: u8) -> Result<()> {
        self.add_to_list(AllowedKey::subnet(
            swarm_abi::allow_list::task_subnets(ifindex),
            swarm_abi::Addr::v4(first),
            prefix_len,
        ))
    }

    /// Adds a subnet to a list of the map `allowed`.
    pub fn add_to_list(&mut self, subnet: AllowedKey) -> Result<()> {
        let map = self.ebpf.map_mut(names::ALLOWED).context("no allowed")?;
        let mut allowed: LpmTrie<_, AllowedClient, AllowedValue> = LpmTrie::try_from(map)?;
        let entry = Key::new(subnet.prefix_len, subnet.client);
        allowed.insert(&entry, &AllowedValue::default(), 0)?;
        self.raise_generation()
    }

    /// Adds an address to the map `nodes`.
    pub fn add_node_address(&mut self, address: [u8; 4]) -> Result<()> {
        let map = self.ebpf.map_mut(names::NODES).context("no nodes")?;
        let mut nodes: LpmTrie<_, [u8; size_of::<NodePort>()], NodeValue> = LpmTrie::try_from(map)?;
        let mut at = [0; size_of::<NodePort>()];
        at[..16].copy_from_slice(&std::net::Ipv4Addr::from(address).to_ipv6_mapped().octets());
        Ok(nodes.insert(&Key::new(NodePort::ADDR_BITS, at), &NodeValue::default(), 0)?)
    }

    /// Marks the endpoint behind an interface as one that has sent to a VIP.
    pub fn mark_vip_client(&mut self, ifindex: u32) -> Result<()> {
        let map = self
            .ebpf
            .map_mut(names::VIP_CLIENTS)
            .context("no vip_clients")?;
        let mut clients: Array<_, VipClient> = Array::try_from(map)?;
        Ok(clients.set(vip_client(ifindex), &VipClient { used: 1 }, 0)?)
    }

    /// A hash map for another thread, which changes it while programs run.
    pub fn shared_map<K: Pod, V: Pod>(&self, name: &str) -> Result<HashMap<MapData, K, V>> {
        let map = self.ebpf.map(name).with_context(|| name.to_owned())?;
        let Map::HashMap(data) = map else {
            return Err(anyhow!("{name} is no hash map"));
        };
        let same = MapData::from_id(data.info()?.id())?;
        Ok(HashMap::try_from(Map::HashMap(same))?)
    }

    /// Sends a packet through a classifier, which gives the action and the packet afterwards.
    pub fn pass(&mut self, name: &str, packet: &[u8]) -> Result<(i32, Vec<u8>)> {
        self.pass_on(name, LOOPBACK, packet)
    }

    /// The same on an interface of the calling thread's network namespace.
    pub fn pass_on(&mut self, name: &str, ifindex: u32, packet: &[u8]) -> Result<(i32, Vec<u8>)> {
        let context = context_on(ifindex);
        let mut out = vec![0_u8; packet.len() + 256];
        let program: &mut SchedClassifier = self.program(name)?.try_into()?;
        let result = program.test_run(TestRunOptions {
            data_in: Some(packet),
            data_out: Some(&mut out),
            ctx_in: Some(&context),
            ..TestRunOptions::default()
        })?;
        out.truncate(usize::try_from(result.data_size_out)?);
        Ok((result.return_value.cast_signed(), out))
    }

    /// The same for a frame whose NIC has summed it up (`CHECKSUM_COMPLETE`), from Linux 6.11 on. The
    /// kernel fails the run with `EBADMSG` if that sum does not fit the packet afterwards.
    #[expect(unsafe_code, reason = "aya has no way to set this flag")]
    pub fn pass_summed(
        &mut self,
        name: &str,
        ifindex: u32,
        packet: &[u8],
    ) -> Result<(i32, Vec<u8>)> {
        let context = context_on(ifindex);
        let mut out = vec![0_u8; packet.len() + 256];
        // SAFETY: a struct of integers, that of this command in `bpf_attr`.
        let mut test: bpf_attr__bindgen_ty_7 = unsafe { std::mem::zeroed() };
        test.prog_fd = self.program(name)?.fd()?.as_fd().as_raw_fd().try_into()?;
        test.flags = BPF_F_TEST_SKB_CHECKSUM_COMPLETE;
        test.data_in = packet.as_ptr() as u64;
        test.data_size_in = packet.len().try_into()?;
        test.data_out = out.as_mut_ptr() as u64;
        test.data_size_out = out.len().try_into()?;
        test.ctx_in = context.as_ptr() as u64;
        test.ctx_size_in = context.len().try_into()?;

        let command = bpf_cmd::BPF_PROG_TEST_RUN as u32;
        let size = size_of_val(&test);
        // SAFETY: the buffers are as long as said, and live until the call has ended.
        Errno::result(unsafe { libc::syscall(libc::SYS_bpf, command, &raw mut test, size) })?;
        out.truncate(test.data_size_out.try_into()?);
        Ok((test.retval.cast_signed(), out))
    }

    /// [`Self::pass`], with what was counted.
    pub fn run(&mut self, name: &str, packet: &[u8]) -> Result<Outcome> {
        let before = (self.verdicts()?, self.drops()?);
        let (action, packet) = self.pass(name, packet)?;
        let after = (self.verdicts()?, self.drops()?);
        Ok(Outcome {
            action,
            packet,
            verdicts: moved(&before.0, &after.0),
            drops: moved(&before.1, &after.1),
        })
    }

    /// Packets per (program, verdict), all CPUs together.
    pub fn verdicts(&self) -> Result<Vec<((Program, Verdict), u64)>> {
        let map = self.ebpf.map(names::COUNTERS).context("no counters")?;
        let counters: PerCpuArray<_, Counter> = PerCpuArray::try_from(map)?;
        let mut rows = Vec::new();
        for index in 0..COUNTERS {
            let packets = counters.get(&index, 0)?.iter().map(|cpu| cpu.packets).sum();
            let program = Program::from_index(index / Verdict::COUNT).context("program")?;
            let verdict = Verdict::from_index(index % Verdict::COUNT).context("verdict")?;
            rows.push(((program, verdict), packets));
        }
        Ok(rows)
    }

    /// Packets per reason, all CPUs together.
    pub fn drops(&self) -> Result<Vec<(DropReason, u64)>> {
        let map = self.ebpf.map(names::DROPS).context("no drops")?;
        let drops: PerCpuArray<_, DropCount> = PerCpuArray::try_from(map)?;
        let mut rows = Vec::new();
        for reason in DropReason::ALL {
            let packets = drops
                .get(&reason.index(), 0)?
                .iter()
                .map(|cpu| cpu.packets)
                .sum();
            rows.push((*reason, packets));
        }
        Ok(rows)
    }

    /// The size of a map's entries, as the kernel has it.
    pub fn entry_sizes(&self, name: &str) -> Result<(u32, u32)> {
        let info = map_data(&self.ebpf, name)?.info()?;
        Ok((info.key_size(), info.value_size()))
    }
}

/// A map of any type.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "aya's enum; the rest is an error"
)]
pub(crate) fn map_data<'a>(ebpf: &'a Ebpf, name: &str) -> Result<&'a MapData> {
    match ebpf.map(name).ok_or_else(|| anyhow!("no map {name}"))? {
        Map::HashMap(data)
        | Map::LruHashMap(data)
        | Map::PerCpuHashMap(data)
        | Map::Array(data)
        | Map::PerCpuArray(data)
        | Map::LpmTrie(data)
        | Map::SkStorage(data)
        | Map::ArrayOfMaps(data)
        | Map::RingBuf(data) => Ok(data),
        other => Err(anyhow!("unexpected kind of map {name}: {other:?}")),
    }
}

/// The keys whose count has grown, once per packet.
fn moved<T: Copy + PartialEq>(before: &[(T, u64)], after: &[(T, u64)]) -> Vec<T> {
    let mut keys = Vec::new();
    for ((key, old), (_, new)) in before.iter().zip(after) {
        for _ in *old..*new {
            keys.push(*key);
        }
    }
    keys
}
