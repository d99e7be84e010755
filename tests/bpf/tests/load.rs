//! Every program passes the verifier, and every map has the entry sizes that user space expects.

use aya::maps::MapInfo;
use aya_obj::btf::BtfKind;
use swarm_abi::allow_list::{AllowedKey, AllowedValue};
use swarm_abi::bans::{BanFilterPage, BanValue};
use swarm_abi::config::Config;
use swarm_abi::conntrack::table::{FlowLayout, FlowSet};
use swarm_abi::maps::{
    AnswerKey, AnswerValue, BackendKey, BackendNodeKey, BackendNodeValue, BackendValue, CaptureKey,
    CaptureValue, Counter, DropCount, EndpointKey, EndpointValue, Evictions, Flow, FlowKey,
    GrantKey, GrantValue, Hints, HostFlowKey, HostFlowValue, InterfaceKey, InterfaceValue,
    LocalAddressKey, LocalAddressValue, MaglevKey, MaglevTable, MemberKey, MemberValue, Meta,
    NicKey, NicValue, PeerKey, PeerValue, PolicyFlow, PublishedKey, PublishedValue, QuotaKey,
    QuotaUsage, RangeValue, RuleKey, RuleValue, ServiceKey, ServiceStats, ServiceStatsKey,
    ServiceValue, SocketLbKey, SocketLbRecord, SocketLbState, SocketLbValue, SourceKey,
    SourceValue, Traced, VerdictCount, VerdictKey, VipClient, names,
};
use swarm_abi::maps::{
    EdgeCounts, EdgeDropKey, EdgeDrops, EdgeFlow, EdgeKey, EdgeQuota, EdgeQuotaKey, Retransmits,
};
use swarm_abi::maps::{EjectionKey, Ejections, IpsecKey, IpsecValue, NodeKey, NodeValue, Watched};
use swarm_tests_bpf::fixture::{CGROUP, CLASSIFIERS, Fixture, OBJECT};
use swarm_tests_bpf::stack;
use swarm_tests_bpf::verifier::{self, INSTRUCTION_LIMIT, Stats};

fn sizes<K, V>() -> (u32, u32) {
    let size = |bytes: usize| u32::try_from(bytes).unwrap();
    (size(size_of::<K>()), size(size_of::<V>()))
}

#[test]
fn every_program_loads_and_every_map_has_its_sizes() {
    let fixture = Fixture::load(&Config::UNSET).unwrap();
    let fixture = fixture.with_all_programs().unwrap();
    let rows = [
        (names::ENDPOINTS, sizes::<EndpointKey, EndpointValue>()),
        (names::INTERFACES, sizes::<InterfaceKey, InterfaceValue>()),
        (names::SOURCES, sizes::<SourceKey, SourceValue>()),
        (names::SERVICES, sizes::<ServiceKey, ServiceValue>()),
        (names::SOCKET_LB, sizes::<SocketLbKey, SocketLbValue>()),
        (names::BACKENDS, sizes::<BackendKey, BackendValue>()),
        (names::MAGLEV, sizes::<MaglevKey, MaglevTable>()),
        (names::PUBLISHED, sizes::<PublishedKey, PublishedValue>()),
        (names::ADDRESS_PORTS, sizes::<ServiceKey, PublishedValue>()),
        (
            names::BACKEND_NODES,
            sizes::<BackendNodeKey, BackendNodeValue>(),
        ),
        (names::ALLOWED, sizes::<AllowedKey, AllowedValue>()),
        (names::BANS, sizes::<AllowedKey, BanValue>()),
        (names::BAN_FILTER, sizes::<u32, BanFilterPage>()),
        (names::POLICY_RULES, sizes::<RuleKey, RuleValue>()),
        (names::POLICY_RANGES, sizes::<AllowedKey, RangeValue>()),
        (names::MEMBERS, sizes::<MemberKey, MemberValue>()),
        (names::PEERS, sizes::<PeerKey, PeerValue>()),
        (names::NODES, sizes::<NodeKey, NodeValue>()),
        (names::IPSEC, sizes::<IpsecKey, IpsecValue>()),
        (
            names::LOCAL_ADDRESSES,
            sizes::<LocalAddressKey, LocalAddressValue>(),
        ),
        (names::NICS, sizes::<NicKey, NicValue>()),
        (names::META, sizes::<u32, Meta>()),
        (names::FLOW_RECORDS, sizes::<u32, Flow>()),
        (names::FLOW_SETS, sizes::<u32, FlowSet>()),
        (names::FLOW_LAYOUT, sizes::<u32, FlowLayout>()),
        (names::EVICTIONS, sizes::<u32, Evictions>()),
        (names::HINTS, sizes::<u32, Hints>()),
        (names::VIP_CLIENTS, sizes::<u32, VipClient>()),
        (names::QUOTAS, sizes::<QuotaKey, QuotaUsage>()),
        (names::HOST_FLOWS, sizes::<HostFlowKey, HostFlowValue>()),
        (names::SOCKET_LB_STATE, sizes::<i32, SocketLbState>()),
        (names::TCP_SOCKETS, sizes::<u64, SocketLbRecord>()),
        (names::UDP_SOCKETS, sizes::<u64, SocketLbRecord>()),
        (
            names::SERVICE_STATS,
            sizes::<ServiceStatsKey, ServiceStats>(),
        ),
        (names::EJECTIONS, sizes::<EjectionKey, Ejections>()),
        (names::POLICY_FLOWS, sizes::<FlowKey, PolicyFlow>()),
        (names::POLICY_VERDICTS, sizes::<VerdictKey, VerdictCount>()),
        (names::POLICY_GRANTS, sizes::<GrantKey, GrantValue>()),
        (names::DNS_ANSWERS, sizes::<AnswerKey, AnswerValue>()),
        (names::EDGES, sizes::<EdgeKey, EdgeCounts>()),
        (names::EDGE_DROPS, sizes::<EdgeDropKey, EdgeDrops>()),
        (names::EDGE_OVERFLOW, sizes::<u32, Counter>()),
        (names::EDGE_QUOTAS, sizes::<EdgeQuotaKey, EdgeQuota>()),
        (names::EDGE_FLOWS, sizes::<u64, EdgeFlow>()),
        (names::RETRANSMITS, sizes::<i32, Retransmits>()),
        (names::ANNOUNCEMENTS, (0, 0)),
        (names::WAKES, (0, 0)),
        (names::DROPS, sizes::<u32, DropCount>()),
        (names::COUNTERS, sizes::<u32, Counter>()),
        (names::EVENTS, (0, 0)),
        (names::WATCHED, sizes::<u32, Watched>()),
        (names::TRACED, sizes::<u32, Traced>()),
        (names::STEPS, (0, 0)),
        (names::CAPTURED, sizes::<CaptureKey, CaptureValue>()),
        (names::LOGS, (0, 0)),
    ];
    assert_eq!(rows.map(|(name, _)| name), names::ALL);
    for (name, expected) in rows {
        assert_eq!(fixture.entry_sizes(name).unwrap(), expected, "{name}");
    }
}

/// The kernels of Debian 12 and Ubuntu 22.04 refuse what needs more.
#[test]
fn the_stack_of_old_kernels_suffices() {
    let programs = stack::deepest(OBJECT).unwrap();
    assert_eq!(programs.len(), CLASSIFIERS.len() + CGROUP.len() + 2);
    let too_deep: Vec<_> = programs
        .iter()
        .filter(|(_, deepest)| deepest.bytes > stack::LIMIT || deepest.frames > stack::MAX_FRAMES)
        .collect();
    assert!(too_deep.is_empty(), "{too_deep:#?}");
}

/// `bpftool map dump` prints field names only when keys and values are structs in the type
/// information.
#[test]
fn map_entries_are_structs_with_named_fields() {
    let object = aya_obj::Object::parse(OBJECT).unwrap();
    let btf = object.btf.as_ref().unwrap();
    for name in [
        "EndpointKey",
        "EndpointValue",
        "InterfaceKey",
        "InterfaceValue",
        "SourceKey",
        "SourceValue",
        "ServiceKey",
        "ServiceValue",
        "BackendKey",
        "BackendValue",
        "MaglevKey",
        "MaglevTable",
        "PublishedKey",
        "PublishedValue",
        "AllowedClient",
        "AllowedValue",
        "PeerKey",
        "PeerValue",
        "LocalAddressKey",
        "LocalAddressValue",
        "NicKey",
        "NicValue",
        "Meta",
        "FlowKey",
        "FlowValue",
        "HostFlowKey",
        "HostFlowValue",
        "ServiceStatsKey",
        "ServiceStats",
        "DropCount",
        "Flow",
        "Translation",
        "FlowSet",
        "Evictions",
        "Counter",
    ] {
        assert!(
            btf.id_by_type_name_kind(name, BtfKind::Struct).is_ok(),
            "{name}"
        );
    }
    let bytes = btf.to_bytes();
    for field in [
        "vni",
        "addr",
        "ifindex",
        "sport_be",
        "dport_be",
        "seen_s",
        "backend_count",
    ] {
        let wanted = format!("\0{field}\0");
        assert!(
            bytes
                .windows(wanted.len())
                .any(|part| part == wanted.as_bytes()),
            "{field}"
        );
    }
}

#[test]
fn the_licence_lets_programs_use_every_helper() {
    assert_eq!(
        aya_obj::Object::parse(OBJECT).unwrap().license.to_str(),
        Ok("Dual MIT/GPL")
    );
}

/// Verifiers differ from kernel to kernel, and each start of an agent waits for one. With the
/// configuration of a node, because code that a configuration rules out is not checked.
#[test]
fn no_program_takes_more_than_two_fifths_of_the_verifiers_limit() {
    let config = verifier::full_config().unwrap();
    let fixture = Fixture::load(&config).unwrap().with_all_programs().unwrap();
    for (name, program) in fixture.ebpf.programs() {
        let checked = program
            .info()
            .unwrap()
            .verified_instruction_count()
            .unwrap();
        assert!(
            checked <= INSTRUCTION_LIMIT / 5 * 2,
            "{name}: {checked} instructions"
        );
    }
}

/// Linux 6.1 refuses a program with more than 64. The compiler's sections of constants count too.
#[test]
fn every_program_leaves_room_for_six_more_maps() {
    let fixture = Fixture::load(&verifier::full_config().unwrap()).unwrap();
    for (name, program) in fixture.with_all_programs().unwrap().ebpf.programs() {
        let ids = program.info().unwrap().map_ids().unwrap().unwrap();
        let name_of = |id: &u32| {
            MapInfo::from_id(*id)
                .unwrap()
                .name_as_str()
                .unwrap()
                .to_owned()
        };
        assert!(
            ids.len() <= 58,
            "{name}: {:?}",
            ids.iter().map(name_of).collect::<Vec<_>>()
        );
    }
}

#[test]
fn the_embedded_object_has_no_dwarf() {
    assert!(OBJECT.len() < 2 << 20, "{} bytes", OBJECT.len());
}

#[test]
fn the_statistics_agree_with_the_kernels_program_info() {
    let mut fixture = Fixture::load(&verifier::full_config().unwrap()).unwrap();
    let stats = verifier::stats(OBJECT, &fixture.ebpf).unwrap();
    assert_eq!(stats.len(), CLASSIFIERS.len() + CGROUP.len() + 2);
    let info = fixture.program(CGROUP[0]).unwrap().info().unwrap();
    let Stats {
        instructions,
        frame,
        ..
    } = stats[CGROUP[0]];
    assert_eq!(Some(instructions), info.verified_instruction_count());
    assert!((1..=stack::LIMIT).contains(&frame), "{frame}");
}

#[test]
fn the_verifiers_log_is_parsed_with_and_without_the_deepest_call_chain() {
    let log = |depths| format!("stack depth {depths}\nprocessed 1234 insns (limit 1000000)\n");
    for (depths, stack) in [
        ("120", None),
        ("120+40+0", None),
        ("max 176\nsubprog 0 (connect4) main stack 120", Some(176)),
    ] {
        let expected = Stats {
            instructions: 1234,
            frame: 120,
            stack,
        };
        assert_eq!(Stats::parse(&log(depths)), Some(expected), "{depths}");
    }
    assert_eq!(Stats::parse("R1 invalid mem access"), None);
}
