//! The search for a source port while most are taken.

use swarm_abi::config::{Config, DEFAULT_MASQUERADE_PORT_MIN as FIRST_PORT};
use swarm_abi::verdict::DropReason;
use swarm_tests_packets::cluster::Cluster;
use swarm_tests_packets::packet::{ACK, FIN, RST};

use crate::{FORWARDED, INBOUND, NEXT, OTHER_OUTBOUND, OUTBOUND, drops, set_time, small_cluster};

/// A cluster with the ports that an agent selects by default.
fn with_default_ports() -> Cluster {
    Cluster::new(|config| Config {
        kept_ports_end: 32_768,
        prefers_high_ports: 1,
        random_ports: 1,
        ..config
    })
}

/// A cluster with an operator's range of 1,000 ports.
fn with_few_ports() -> Cluster {
    Cluster::new(|config| Config {
        masquerade_port_max: FIRST_PORT + 999,
        random_ports: 1,
        ..config
    })
}

#[test]
fn a_slow_udp_reply_reaches_its_task_while_another_asks_the_same_server() {
    // With few ports the other task needs each of the remaining ones several times.
    for cluster in &mut [with_default_ports(), with_few_ports()] {
        let slow: Vec<_> = (40_000..40_500)
            .map(|port| OUTBOUND.datagram(cluster, port))
            .collect();
        set_time(cluster, 29);
        for port in 40_000..42_000 {
            assert!(OTHER_OUTBOUND.datagram(cluster, port).gets(cluster, 0));
        }
        assert!(slow.iter().all(|it| it.gets(cluster, 0)));
    }
}

#[test]
fn a_slow_udp_reply_returns_through_its_node_although_the_client_has_asked_another() {
    let cluster = &mut small_cluster();
    let first = INBOUND.datagram(cluster, 5_000);
    set_time(cluster, 3);
    let second = FORWARDED.datagram(cluster, 5_000);
    assert!(first.gets(cluster, 0) && second.gets(cluster, 0));
}

#[test]
fn the_ports_of_closed_and_aborted_connections_are_found_among_nineteen_times_as_many_in_use() {
    let cluster = &mut with_few_ports();
    let pool = OUTBOUND.pool(cluster, 1..801);
    let begun: Vec<_> = (1_000..1_150)
        .map(|port| OUTBOUND.syn(cluster, port).unwrap())
        .collect();
    set_time(cluster, 5);
    for port in 1..500 {
        let short = OTHER_OUTBOUND.connect(cluster, port).unwrap();
        if port % 2 == 0 {
            short.close(cluster);
        } else {
            assert!(short.carries(cluster, false, RST | ACK, NEXT + 100));
        }
    }
    assert!(begun.iter().all(|it| it.completes(cluster)));
    assert!(pool.iter().all(|it| it.gets(cluster, ACK)));
}

#[test]
fn a_repeated_fin_reaches_its_task_while_other_ports_are_free() {
    let cluster = &mut with_default_ports();
    let pool = OUTBOUND.pool(cluster, 1..28_000);
    let closed = || pool.iter().step_by(100);
    closed().for_each(|it| it.close(cluster));
    set_time(cluster, 9);
    OTHER_OUTBOUND.pool(cluster, 1..1_000);
    assert!(closed().all(|it| it.gets(cluster, FIN | ACK)));
}

/// The SNAT range and the high ports are 27,304, fewer than a task's own ephemeral ports.
#[test]
fn one_task_holds_45_000_connections_to_one_server() {
    let cluster = &mut with_default_ports();
    for connection in OUTBOUND.pool(cluster, 1..45_001) {
        let port = connection.seen.sport;
        let is_the_hosts = (32_768..61_000).contains(&port) && port % 2 == 0;
        assert!(connection.gets(cluster, ACK) && !is_the_hosts, "{port}");
    }
}

#[test]
fn a_burst_of_handshakes_is_not_confined_to_the_ports_for_floods() {
    let cluster = &mut with_default_ports();
    let begun: Vec<_> = (1..14_000)
        .map(|port| OUTBOUND.syn(cluster, port).unwrap())
        .collect();
    assert!(begun.iter().all(|it| it.completes(cluster)));
}

#[test]
fn an_operators_range_is_used_up_and_never_left() {
    let cluster = &mut with_few_ports();
    let pool: Vec<_> = (1..=1_100)
        .filter_map(|port| OUTBOUND.connect(cluster, port))
        .collect();
    assert_eq!(
        (pool.len(), drops(cluster, DropReason::PortsExhausted)),
        (1_000, 100)
    );
    assert!(pool.iter().all(|it| it.gets(cluster, ACK)));
}
