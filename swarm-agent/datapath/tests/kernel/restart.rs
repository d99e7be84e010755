//! The real object in the real kernel: attach, restart, change of layout, removal.

use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::host::{Host, VNI, flows, on_a_fresh_host, plan, programs_on};
use aya::maps::{Array, HashMap, MapData, MapInfo};
use aya::programs::{SchedClassifier, TcAttachType};
use swarm_abi::Addr;
use swarm_abi::conntrack::table::{FlowLayout, Kind};
use swarm_abi::layout::{FLOW_PIN_DIRECTORY, PIN_DIRECTORY};
use swarm_abi::maps::{FLOW_CONTINUED, Flow, FlowKey, FlowValue, names};
use swarm_abi::verdict::Verdict;
use swarm_agent_datapath::maps::kernel::KernelMaps;
use swarm_agent_datapath::{AttachMode, DataPath, DataPathConfig, FlowTable, IngressHook};

#[test]
fn a_restart_keeps_the_maps_and_replaces_the_programs_only_for_another_configuration() {
    on_a_fresh_host("restart", |host| {
        let task = host.task(3);
        let (ifname, ifindex) = (
            task.interfaces[0].host_ifname.clone(),
            task.interfaces[0].host_ifindex,
        );
        let desired = plan(&[(3, ifindex)]);

        // Phase 1: everything is attached and filled.
        let mut first = DataPath::open(host.config.clone()).unwrap();
        first.attach_task_interface(ifindex).unwrap();
        let report = first.apply(&desired).unwrap();
        assert_eq!(
            (report.generation, report.written, report.removed),
            (1, 2, 0)
        );
        let before = (programs_on("under0"), programs_on(&ifname));
        assert_eq!((before.0.len(), before.1.len()), (1, 1));

        // Phase 2: the agent is gone, nothing changes.
        drop(first);
        assert_eq!((programs_on("under0"), programs_on(&ifname)), before);

        // Phase 3: the same agent loads nothing. One with another configuration puts its own programs
        // in place, and finds the maps full.
        let mut config = host.config.clone();
        config.programs.packet_id += 1;
        drop(DataPath::open(config.clone()).unwrap());
        assert_eq!((programs_on("under0"), programs_on(&ifname)), before);
        config.programs.random_ports ^= 1;
        let mut second = DataPath::open(config).unwrap();
        let after = (programs_on("under0"), programs_on(&ifname));
        assert_eq!((after.0.len(), after.1.len()), (1, 1));
        assert!(
            after.0 != before.0 && after.1 != before.1,
            "{before:?} {after:?}"
        );
        assert_eq!(second.contents().unwrap(), desired);
        let report = second.apply(&desired).unwrap();
        assert_eq!(
            (report.generation, report.written, report.removed),
            (2, 0, 0)
        );

        // Phase 4: an interface that vanished leaves no pin.
        host.runtime
            .block_on(host.sandboxes.remove("task3"))
            .unwrap();
        assert_eq!(second.sweep().unwrap(), 1);
        let error = second.attach_task_interface(ifindex).unwrap_err();
        assert!(
            error.to_string().starts_with("no interface has the index"),
            "{error}"
        );
        second.detach_task_interface(ifindex).unwrap();

        // Phase 5: leaving removes everything.
        second.destroy().unwrap();
        assert!(programs_on("under0").is_empty());
        for gone in ["links", PIN_DIRECTORY, FLOW_PIN_DIRECTORY] {
            assert!(!host.config.bpffs.join(gone).exists(), "{gone}");
        }
        let error = DataPath::attach_existing(&host.config.bpffs).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("no data path is pinned below"),
            "{error}"
        );
    });
}

#[test]
fn the_data_path_of_a_release_below_the_floor_is_refused_and_keeps_running() {
    on_a_fresh_host("floor", |host| {
        drop(DataPath::open(host.config.clone()).unwrap());
        let before = programs_on("under0");
        let former = host.config.bpffs.join("f0000000000000001");
        std::fs::create_dir(&former).unwrap();
        let check_refused = |name: &str| {
            let refusal = DataPath::open(host.config.clone()).unwrap_err().to_string();
            assert!(refusal.contains("upgrade it to 0.6.0 first"), "{refusal}");
            assert_eq!(programs_on("under0"), before);
            std::fs::remove_file(former.join(name)).unwrap();
        };

        // The flows of 0.1.0, and those of 0.2.0 to 0.4.0.
        for name in ["conntrack", names::NAT_FLOWS] {
            let flows: HashMap<MapData, FlowKey, FlowValue> = HashMap::create(8, 0).unwrap();
            flows.pin(former.join(name)).unwrap();
            check_refused(name);
        }

        // The table of 0.5.0.
        let mut table: Array<MapData, FlowLayout> = Array::create(1, 0).unwrap();
        let layout = FlowLayout {
            former_sets: 8,
            ..FlowLayout::default()
        };
        table.set(0, &layout, 0).unwrap();
        table.pin(former.join(names::FLOW_LAYOUT)).unwrap();
        check_refused(names::FLOW_LAYOUT);

        let datapath = DataPath::open(host.config.clone()).unwrap();
        datapath.destroy().unwrap();
    });
}

#[test]
fn what_an_agent_left_is_removed_without_opening_it() {
    on_a_fresh_host("remains", |host| {
        let task = host.task(6);
        let (ifname, ifindex) = (
            task.interfaces[0].host_ifname.clone(),
            task.interfaces[0].host_ifindex,
        );
        DataPath::remove(&host.config.bpffs).unwrap(); // nothing is there yet
        let mut left = DataPath::open(host.config.clone()).unwrap();
        left.attach_task_interface(ifindex).unwrap();
        left.apply(&plan(&[(6, ifindex)])).unwrap();
        drop(left);
        for interface in ["under0", ifname.as_str()] {
            assert_eq!(programs_on(interface).len(), 1, "{interface}");
        }
        DataPath::remove(&host.config.bpffs).unwrap();
        for interface in ["under0", ifname.as_str()] {
            assert!(programs_on(interface).is_empty(), "{interface}");
        }
        for gone in ["links", PIN_DIRECTORY, FLOW_PIN_DIRECTORY] {
            assert!(!host.config.bpffs.join(gone).exists(), "{gone}");
        }
        DataPath::remove(&host.config.bpffs).unwrap();
    });
}

#[test]
fn maps_of_another_build_are_filled_before_the_old_programs_go() {
    on_a_fresh_host("layout", |host| {
        let task = host.task(4);
        let (ifname, ifindex) = (
            task.interfaces[0].host_ifname.clone(),
            task.interfaces[0].host_ifindex,
        );
        let desired = plan(&[(4, ifindex)]);
        let mut old = DataPath::open(host.config.clone()).unwrap();
        old.attach_task_interface(ifindex).unwrap();
        old.apply(&desired).unwrap();
        drop(old);
        let before = (programs_on("under0"), programs_on(&ifname));
        let idle_s = [10, 200];
        for kind in Kind::ALL {
            insert_datagram_flows(host, kind, &idle_s);
        }

        // Another build's `peers` has other sizes; and a layout of a former version lies about.
        let pins = host.config.bpffs.join(PIN_DIRECTORY);
        let former = host.config.bpffs.join("v0123456789abcdef");
        std::fs::create_dir(&former).unwrap();
        let foreign: HashMap<MapData, u64, u64> = HashMap::create(8, 0).unwrap();
        foreign.pin(former.join(names::PEERS)).unwrap();
        std::fs::remove_file(pins.join(names::PEERS)).unwrap();
        let foreign: HashMap<MapData, u64, u64> = HashMap::create(8, 0).unwrap();
        foreign.pin(pins.join(names::PEERS)).unwrap();

        let mut new = DataPath::open(host.config.clone()).unwrap();
        new.attach_task_interface(ifindex).unwrap();
        assert_eq!(
            (programs_on("under0"), programs_on(&ifname)),
            before,
            "still the old ones"
        );
        assert!(former.exists());

        let report = new.apply(&desired).unwrap();
        assert_eq!((report.generation, report.written), (1, 2));
        let after = (programs_on("under0"), programs_on(&ifname));
        assert_eq!((after.0.len(), after.1.len()), (1, 1));
        assert!(after.0 != before.0 && after.1 != before.1);
        assert!(!former.exists());

        // Connections go on; those that were idle for minutes expire.
        let left = |map| flows(&KernelMaps::open(&host.config.bpffs).unwrap(), map).len();
        assert_eq!(names::ESTABLISHED.map(left), [2; 3]);
        assert_eq!(new.sweep_flows().unwrap(), 3);
        assert_eq!(names::ESTABLISHED.map(left), [1; 3]);
        // The old names lead to the table.
        let id = |name| {
            MapInfo::from_pin(host.config.bpffs.join(FLOW_PIN_DIRECTORY).join(name))
                .unwrap()
                .id()
        };
        assert_eq!(names::FLOWS.map(id), [id(names::FLOW_RECORDS); 6]);
        new.destroy().unwrap();
    });
}

#[test]
fn a_map_keeps_the_capacity_that_the_hosts_former_memory_has_allowed() {
    on_a_fresh_host("memory", |host| {
        drop(DataPath::open(host.config.clone()).unwrap());
        let pins = host.config.bpffs.join(PIN_DIRECTORY);
        let pin = pins.join(names::POLICY_FLOWS);
        let full = MapInfo::from_pin(&pin).unwrap();
        let half = aya_obj::Map::new_from_params(
            full.map_type().unwrap() as u32,
            full.key_size(),
            full.value_size(),
            full.max_entries() / 2,
            full.map_flags(),
        );
        std::fs::remove_file(&pin).unwrap();
        let half = MapData::create(half, "half", None).unwrap();
        half.pin(&pin).unwrap();

        let restarted = DataPath::open(host.config.clone()).unwrap();
        let kept = MapInfo::from_pin(&pin).unwrap();
        assert_eq!(kept.id(), half.info().unwrap().id());
        restarted.destroy().unwrap();
    });
}

#[test]
fn an_upgrade_keeps_the_flows_of_policies_unless_their_entries_differ() {
    on_a_fresh_host("inherit", |host| {
        let pins = host.config.bpffs.join(PIN_DIRECTORY);
        let start = || {
            let mut datapath = DataPath::open(host.config.clone()).unwrap();
            datapath.apply(&plan(&[])).unwrap();
            [names::POLICY_FLOWS, names::EDGE_FLOWS]
                .map(|name| MapInfo::from_pin(pins.join(name)).unwrap())
                .map(|map| (map.id(), map.value_size()))
        };
        let [policy_flows, edge_flows] = start();
        let former = host.config.bpffs.join("v0123456789abcdef");
        std::fs::rename(&pins, &former).unwrap();
        std::fs::rename(
            former.join(names::EJECTIONS),
            former.join(names::EDGE_FLOWS),
        )
        .unwrap();
        let [kept, new] = start();
        assert_eq!((kept, new.1), (policy_flows, edge_flows.1));
        assert!(!former.exists());
        DataPath::remove(&host.config.bpffs).unwrap();
    });
}

/// Inserts established flows, in which nothing was sent for so many seconds.
fn insert_datagram_flows(host: &Host, kind: Kind, idle_s: &[u16]) {
    let table = FlowTable::pinned(&host.config.bpffs).unwrap();
    let table = table.open().unwrap();
    let uptime = std::fs::read_to_string("/proc/uptime").unwrap();
    let now_s: u32 = uptime.split('.').next().unwrap().parse().unwrap();

    for idle_s in idle_s {
        let key = FlowKey {
            vni: VNI,
            src: Addr::v4([10, 0, 1, 4]),
            sport_be: *idle_s,
            proto: 17,
            ..FlowKey::default()
        };
        let mut flow = Flow::default();
        flow.begin(kind, &key);
        flow.translate(&FlowValue {
            vni: VNI,
            dst: Addr::v4([10, 0, 1, 4]),
            sport_be: *idle_s,
            ..FlowValue::default()
        });
        flow.seen_s = now_s - u32::from(*idle_s);
        flow.state |= FLOW_CONTINUED;
        flow.flags |= Flow::ESTABLISHED;
        assert!(table.insert(kind, &flow).unwrap());
    }
}

/// One task sends requests to another, one at a time. A request without a reply within two seconds
/// is a lost packet.
#[test]
fn no_packet_is_lost_while_the_agent_restarts() {
    on_a_fresh_host("lossless", |host| {
        let sent = send_through_restarts(host, &host.config, 5);
        assert!(sent > 100, "{sent}");
    });
}

#[test]
fn filters_do_where_the_kernel_has_no_tcx() {
    on_a_fresh_host("clsact", |host| {
        let config = DataPathConfig {
            attach: AttachMode::Clsact,
            ..host.config.clone()
        };
        let sent = send_through_restarts(host, &config, 0);
        assert!(sent > 0);
        let (_, tcx) = SchedClassifier::query_tcx(c"under0", TcAttachType::Ingress).unwrap();
        assert!(tcx.is_empty());
    });
}

#[test]
fn the_driver_of_an_interface_runs_the_xdp_program_until_it_is_switched_off() {
    on_a_fresh_host("xdp", |host| {
        let with = |ingress_hook| DataPathConfig {
            ingress_hook,
            ..host.config.clone()
        };
        let runs = || {
            let links = std::fs::read_dir(host.config.bpffs.join("links")).unwrap();
            let mut names = links.map(|link| link.unwrap().file_name().into_string().unwrap());
            names.any(|name| name.starts_with("xdp_ingress_"))
        };
        for (hook, expected) in [
            (IngressHook::Xdp, true),
            (IngressHook::Xdp, true),
            (IngressHook::Tc, false),
            (IngressHook::Auto, false),
        ] {
            let mut datapath = DataPath::open(with(hook)).unwrap();
            datapath.apply(&plan(&[])).unwrap();
            assert_eq!(runs(), expected, "{hook:?}");
        }
        DataPath::open(with(IngressHook::Xdp))
            .unwrap()
            .destroy()
            .unwrap();
        assert!(!host.config.bpffs.join("links").exists());
    });
}

fn send_through_restarts(host: &Host, config: &DataPathConfig, restarts: usize) -> u32 {
    let tasks = [3, 4].map(|last| (last, host.task(last).interfaces[0].host_ifindex));
    let mut datapath = DataPath::open(config.clone()).unwrap();
    for (_, ifindex) in tasks {
        datapath.attach_task_interface(ifindex).unwrap();
    }
    datapath.apply(&plan(&tasks)).unwrap();

    let [client, server] =
        ["task3", "task4"].map(|name| host.sandboxes.namespace(name).unwrap().unwrap());
    let socket = server
        .run_in(|| UdpSocket::bind("10.0.1.4:7").unwrap())
        .unwrap();
    let echo = socket.try_clone().unwrap();
    let echoing = std::thread::spawn(move || {
        let mut buffer = [0; 8];
        while let Ok((length, from)) = echo.recv_from(&mut buffer) {
            if length == 0 {
                return;
            }
            echo.send_to(&buffer[..length], from).unwrap();
        }
    });
    let done = Arc::new(AtomicBool::new(false));
    let (stop, end) = (Arc::clone(&done), socket.local_addr().unwrap());
    let sending =
        std::thread::spawn(move || client.run_in(move || send_until(&stop, end)).unwrap());

    let mut config = config.clone();
    for restart in 0..restarts {
        drop(datapath);
        // Every second agent replaces the programs.
        config.programs.random_ports ^= u16::from(restart % 2 == 0);
        datapath = DataPath::open(config.clone()).unwrap();
        datapath.apply(&plan(&tasks)).unwrap();
    }
    done.store(true, Ordering::Relaxed);
    let sent = sending.join().unwrap();
    echoing.join().unwrap();
    let counters = datapath.counters().unwrap();
    assert!(
        counters.packets(Verdict::DeliverLocal) >= u64::from(sent),
        "{counters:?}"
    );
    datapath.destroy().unwrap();
    sent
}

/// Sends requests until `stop` is set, then ends the server with an empty datagram.
fn send_until(stop: &AtomicBool, server: std::net::SocketAddr) -> u32 {
    let socket = UdpSocket::bind("10.0.1.3:0").unwrap();
    socket.connect(server).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(2)))
        .unwrap();
    let mut sent = 0_u32;
    loop {
        socket.send(&sent.to_be_bytes()).unwrap();
        let mut reply = [0; 8];
        let length = socket
            .recv(&mut reply)
            .unwrap_or_else(|error| panic!("{sent}: {error}"));
        assert_eq!(reply[..length], sent.to_be_bytes());
        sent += 1;
        if stop.load(Ordering::Relaxed) {
            socket.send(&[]).unwrap();
            return sent;
        }
    }
}
