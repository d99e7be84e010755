//! A node that has seen very many connections, and one whose maps are full.

use std::net::TcpListener;
use std::ops::Range;
use std::time::Duration;

use crate::host::{Host, VNI, on_a_fresh_host, plan};
use aya::maps::{Map, MapData, PerCpuArray};
use swarm_abi::Addr;
use swarm_abi::conntrack::table::Kind;
use swarm_abi::flow::FlowEntry;
use swarm_abi::layout::FLOW_PIN_DIRECTORY;
use swarm_abi::maps::{
    Evictions, Flow, FlowKey, FlowValue, LocalAddressKey, LocalAddressValue, capacity, names,
};
use swarm_agent_datapath::{DataPath, FlowTable};

/// Flows of a client. The host's table has room for them.
const FLOWS: u16 = 12_000;
/// With a system call for each entry it was a second; reading them all takes a tenth.
const CHEAP: Duration = Duration::from_millis(30);

#[test]
fn a_task_is_removed_as_quickly_from_a_node_with_many_flows() {
    on_a_fresh_host("many", |host| {
        let mut datapath = DataPath::open(host.config.clone()).unwrap();
        datapath.apply(&plan(&[(3, 30), (4, 40)])).unwrap();
        let table = fill(host, Kind::Vip, 0..FLOWS, Flow::ESTABLISHED);
        let before = cpu_time();
        let report = datapath.apply(&plan(&[(3, 30)])).unwrap();
        let took = cpu_time().saturating_sub(before);
        assert_eq!(report.removed, 2);
        assert!(took < CHEAP, "{took:?}");
        assert_eq!(datapath.sweep_flows().unwrap(), usize::from(FLOWS));
        assert_eq!(table.open().unwrap().count(Kind::Vip, true), 0);
        datapath.destroy().unwrap();
    });
}

/// `bind` without a port prefers the odd ephemeral ports, which are the spill ports.
#[test]
fn no_host_socket_gets_a_spill_port_by_chance_while_tasks_use_them() {
    on_a_fresh_host("spill", |host| {
        let odd_of_100 = || {
            let bound = (0..100).map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
            let ports = bound.map(|socket| socket.local_addr().unwrap().port());
            ports.filter(|port| port % 2 == 1).count()
        };
        let mut datapath = DataPath::open(host.config.clone()).unwrap();
        datapath.apply(&plan(&[(3, 30)])).unwrap();
        for (ports, expected) in [(32_700..32_768, 100), (40_001..40_002, 0)] {
            fill(host, Kind::Nat, ports, Flow::ESTABLISHED);
            datapath.sweep_flows().unwrap();
            assert_eq!(odd_of_100(), expected);
        }
        drop(datapath);
        let mut datapath = DataPath::open(host.config.clone()).unwrap();
        datapath.apply(&plan(&[(3, 30)])).unwrap();
        assert_eq!(odd_of_100(), 0, "after a restart");
        datapath.apply(&plan(&[])).unwrap();
        datapath.sweep_flows().unwrap();
        assert_eq!(odd_of_100(), 100, "without the flows");
        datapath.destroy().unwrap();
    });
}

/// This test writes the flows and the count in the programs' place.
#[test]
fn evicted_flows_are_counted() {
    on_a_fresh_host("evicted", |host| {
        let mut datapath = DataPath::open(host.config.clone()).unwrap();
        datapath.apply(&plan(&[(3, 30), (4, 40)])).unwrap();
        let table = fill(host, Kind::Vip, 0..FLOWS, 0);
        let mut evictions: PerCpuArray<_, Evictions> =
            PerCpuArray::try_from(pinned(host, names::EVICTIONS)).unwrap();
        let per_cpu = vec![Evictions { flows: 7 }; aya::util::nr_cpus().unwrap().get() as usize];
        let evicted = 7 * per_cpu.len() as u64;
        evictions.set(0, per_cpu.try_into().unwrap(), 0).unwrap();
        let map_usage = || {
            let observer = DataPath::attach_existing(&host.config.bpffs).unwrap();
            let map_usage = observer.map_usage().unwrap().0;
            names::UNCONFIRMED
                .map(|name| *map_usage.iter().find(|usage| usage.map == name).unwrap())
        };
        let [full, ..] = map_usage();
        let capacity = table.layout().slots(Kind::Vip);
        assert_eq!(
            (full.entries, full.capacity, full.evicted),
            (usize::from(FLOWS), capacity, Some(evicted))
        );

        // What the agent removes was not evicted.
        datapath.apply(&plan(&[(3, 30)])).unwrap();
        assert_eq!(datapath.sweep_flows().unwrap(), full.entries);
        let [empty, others @ ..] = map_usage();
        assert_eq!((empty.entries, empty.evicted), (0, full.evicted));
        for other in others {
            assert_eq!((other.entries, other.evicted), (0, Some(0)));
        }
        datapath.destroy().unwrap();
    });
}

/// New entries fit only after the old ones are gone.
#[test]
fn a_full_map_does_not_hold_up_the_next_plan() {
    on_a_fresh_host("full", |host| {
        let mut datapath = DataPath::open(host.config.clone()).unwrap();
        for second in [1, 2] {
            let mut wanted = plan(&[(2 + second, 30)]);
            let addresses = (0_u16..).take(capacity::LOCAL_ADDRESSES).map(|number| {
                let [third, fourth] = number.to_be_bytes();
                let addr = Addr::v4([10, second, third, fourth]);
                (LocalAddressKey { addr }, LocalAddressValue::on(2))
            });
            wanted.local_addresses = addresses.collect();
            let report = datapath.apply(&wanted).unwrap();
            let pressure: Vec<_> = report
                .pressure
                .iter()
                .map(|pressure| pressure.map)
                .collect();
            assert_eq!(pressure, [names::LOCAL_ADDRESSES]);
            let found = datapath.verify(&wanted, false).unwrap();
            assert!(found.differences.is_empty(), "{found:?}");
        }
        datapath.destroy().unwrap();
    });
}

fn pinned(host: &Host, name: &str) -> Map {
    let pin = host.config.bpffs.join(FLOW_PIN_DIRECTORY).join(name);
    Map::from_map_data(MapData::from_pin(pin).unwrap()).unwrap()
}

/// Writes a flow with these flags from each source port.
fn fill(host: &Host, kind: Kind, ports: Range<u16>, flags: u8) -> FlowTable {
    let table = FlowTable::pinned(&host.config.bpffs).unwrap();
    let open = table.open().unwrap();
    for FlowEntry { key, value } in ports.map(flow) {
        let mut flow = Flow {
            seen_s: value.seen_s,
            ..Flow::default()
        };
        flow.begin(kind, &key);
        flow.translate(&value);
        flow.flags |= flags;
        assert!(open.insert(kind, &flow).unwrap());
    }
    drop(open);
    table
}

/// From the first task to a VIP whose backend is the second one.
fn flow(sport: u16) -> FlowEntry {
    let addr = |last| Addr::v4([10, 0, 1, last]);
    let key = FlowKey {
        vni: VNI,
        src: addr(3),
        dst: addr(2),
        sport_be: sport.to_be(),
        proto: 6,
        ..FlowKey::default()
    };
    let value = FlowValue {
        vni: VNI,
        src: addr(3),
        dst: addr(4),
        sport_be: sport.to_be(),
        seen_s: u32::MAX,
        ..FlowValue::default()
    };
    FlowEntry { key, value }
}

/// How long this thread has run, without what others have done meanwhile (the first word of
/// `schedstat`, in nanoseconds).
fn cpu_time() -> Duration {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    Duration::from_nanos(text.split_whitespace().next().unwrap().parse().unwrap())
}
