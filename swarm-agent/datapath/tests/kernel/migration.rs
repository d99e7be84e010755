//! Flows move to a table of another capacity. The tests write them in the programs' place.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;

use aya::maps::{Array, HashMap, Map, MapData, MapInfo};
use swarm_abi::Addr;
use swarm_abi::conntrack::table::{self, FlowLayout, FlowSet, Kind};
use swarm_abi::layout::{FLOW_PIN_DIRECTORY, PIN_DIRECTORY};
use swarm_abi::maps::{
    FLOW_CONTINUED, FLOW_REPLIED, FLOW_RST, Flow, MASQUERADE_VNI, Meta, Translation, names,
};
use swarm_agent_datapath::{AttachMode, DataPath, DataPathConfig, FlowTable};

use crate::host::{Host, VNI, on_a_fresh_host, plan};

fn sized(host: &Host, capacity: u32) -> DataPathConfig {
    DataPathConfig {
        conntrack_max: Some(capacity),
        attach: AttachMode::Clsact,
        ..host.config.clone()
    }
}

fn pin(host: &Host, name: &str) -> PathBuf {
    let pins = [PIN_DIRECTORY, FLOW_PIN_DIRECTORY].map(|it| host.config.bpffs.join(it).join(name));
    pins.into_iter().find(|it| it.exists()).unwrap()
}

fn map(host: &Host, name: &str) -> Map {
    Map::from_map_data(MapData::from_pin(pin(host, name)).unwrap()).unwrap()
}

fn array<V: aya::Pod>(host: &Host, name: &str) -> Array<MapData, V> {
    Array::try_from(map(host, name)).unwrap()
}

fn pinned(host: &Host) -> FlowTable {
    FlowTable::pinned(&host.config.bpffs).unwrap()
}

/// An outbound connection of the task at 10.0.1.3 that keeps its source port.
fn connection(sport_be: u16) -> Flow {
    Flow {
        vni: VNI,
        src: Addr::v4([10, 0, 1, 3]),
        sport_be,
        proto: 6,
        state: FLOW_REPLIED | FLOW_CONTINUED,
        flags: Flow::TRANSLATED | Flow::ESTABLISHED,
        seen_s: u32::MAX,
        to: Translation {
            vni: MASQUERADE_VNI,
            sport_be,
            ..Translation::NONE
        },
        ..Flow::default()
    }
}

fn insert(table: &FlowTable, flows: impl IntoIterator<Item = Flow>) {
    let table = table.open().unwrap();
    for flow in flows {
        assert!(table.insert(Kind::Nat, &flow).unwrap());
    }
}

/// Checks that the migration is over, and that the table has exactly these connections.
fn check(host: &Host, capacity: usize, ports: Range<u16>) {
    let table = pinned(host);
    let (layout, open) = (table.layout(), table.open().unwrap());
    assert_eq!(layout.established(Kind::Nat), capacity);
    assert_eq!(
        [true, false].map(|it| open.count(Kind::Nat, it)),
        [ports.len(), 0]
    );
    let line = table::count_position(layout.sets, Kind::Nat) / 8;
    let counted: FlowSet = array(host, names::FLOW_SETS).get(&line, 0).unwrap();
    assert_eq!(counted.ways[0], ports.len() as u64);
    for flow in ports.map(connection) {
        let found = open.get(Kind::Nat, &flow.forward().key).unwrap();
        assert_eq!(found.map(|it| it.forward()), Some(flow.forward()));
    }
    let meta: Meta = array(host, names::META).get(&0, 0).unwrap();
    assert_eq!(meta.flags & Meta::CONVERTING, 0);
    let records = MapInfo::from_pin(pin(host, names::NAT_FLOWS)).unwrap();
    assert_eq!(records.max_entries(), layout.sets * 8);
}

/// The filters of an interface, with the identifiers of their programs.
fn filters(interface: &str) -> String {
    let shown = Command::new("tc")
        .args(["filter", "show", "dev", interface, "ingress"])
        .output();
    String::from_utf8(shown.unwrap().stdout).unwrap()
}

#[test]
fn a_resize_keeps_every_flow_also_if_it_is_interrupted_or_too_small() {
    on_a_fresh_host("resize", |host| {
        let veth = host.task(3).interfaces.remove(0);
        let mut first = DataPath::open(sized(host, 2_048)).unwrap();
        first.attach_task_interface(veth.host_ifindex).unwrap();
        first.apply(&plan(&[(3, veth.host_ifindex)])).unwrap();
        drop(first);
        let (former, before) = (pinned(host), filters(&veth.host_ifname));
        insert(&former, (0..2_000).map(connection));
        let edge_flows =
            || HashMap::<_, u64, [u32; 4]>::try_from(map(host, names::EDGE_FLOWS)).unwrap();
        edge_flows().insert(&7_u64, &[1; 4], 0).unwrap();

        let too_small = DataPath::open(sized(host, 1_024)).unwrap();
        assert_eq!(too_small.warnings().count(), 1);
        check(host, 2_048, 0..2_000);

        // This agent ends while it replaces the programs, and both tables get further flows. A SYN in
        // the new one takes the port of a connection that only the former one has.
        let mut dying = sized(host, 8_192);
        dying.cgroup_root.push("missing");
        DataPath::open(dying).unwrap_err();
        assert_ne!(filters(&veth.host_ifname), before);
        insert(&former, (2_000..2_010).map(connection));
        let syn = Flow {
            sport_be: 9_999,
            state: 0,
            flags: Flow::TRANSLATED,
            ..connection(2_000)
        };
        insert(&pinned(host), (2_010..4_096).map(connection).chain([syn]));

        let mut last = DataPath::open(sized(host, 4_096)).unwrap();
        assert_eq!(last.warnings().count(), 0);
        check(host, 4_096, 0..4_096);
        assert_eq!(edge_flows().get(&7, 0).ok(), Some([1; 4]));
        last.apply(&plan(&[])).unwrap();
        assert_eq!(last.sweep_flows().unwrap(), 4_096);
        check(host, 4_096, 0..0);
        last.destroy().unwrap();
    });
}

#[test]
fn an_upgrade_leaves_the_former_table_and_filters_alone_until_the_first_plan() {
    on_a_fresh_host("former", |host| {
        let veth = host.task(3).interfaces.remove(0);
        let start = |capacity| {
            let mut datapath = DataPath::open(sized(host, capacity)).unwrap();
            datapath.attach_task_interface(veth.host_ifindex).unwrap();
            datapath
        };
        drop(start(1_024));
        let closed_long_ago = Flow {
            state: FLOW_RST,
            seen_s: 0,
            flags: Flow::TRANSLATED,
            ..connection(999)
        };
        insert(
            &pinned(host),
            (0..100).map(connection).chain([closed_long_ago]),
        );
        let layout = pinned(host).layout();

        // The next agent has other maps and another capacity.
        let pins = host.config.bpffs.join(PIN_DIRECTORY);
        fs::rename(&pins, pins.with_file_name("v0123456789abcdef")).unwrap();
        let before = filters(&veth.host_ifname);

        // A copy that an interrupted agent has made may be outdated.
        drop(start(2_048));
        insert(&pinned(host), [connection(500)]);
        let mut last = start(2_048);
        assert_eq!(filters(&veth.host_ifname), before);
        assert_eq!(
            array::<FlowLayout>(host, names::FLOW_LAYOUT)
                .get(&0, 0)
                .ok(),
            Some(layout)
        );

        last.apply(&plan(&[(3, veth.host_ifindex)])).unwrap();
        assert_ne!(filters(&veth.host_ifname), before);
        check(host, 2_048, 0..100);
        last.destroy().unwrap();
    });
}
