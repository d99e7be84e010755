//! Which flows stay, which are evicted and which are refused as the table fills.

use swarm_abi::maps::{DSR, PublishedKey, PublishedValue, names};
use swarm_abi::verdict::DropReason;
use swarm_tests_packets::maps::Maps as _;
use swarm_tests_packets::packet::{ACK, FIN, SYN};
use swarm_tests_packets::world::{PUBLISHED, TARGET};

use crate::{
    CAPACITY, FORWARDED, INBOUND, OTHER_INBOUND, OTHER_OUTBOUND, OUTBOUND, QUOTA, drops,
    established, set_time, small_cluster,
};

#[test]
fn one_client_holds_the_whole_capacity_idle_through_a_flood() {
    for path in [OUTBOUND, INBOUND, FORWARDED] {
        let cluster = &mut small_cluster();
        let pool = path.pool(cluster, 1..1 + CAPACITY);
        set_time(cluster, 600);
        for port in 10_000..10_000 + 4 * CAPACITY {
            path.syn(cluster, port).unwrap();
        }
        assert!(pool.iter().all(|it| it.gets(cluster, ACK)), "{path:?}");
    }
}

#[test]
fn closed_flows_are_evicted_before_older_ones_that_wait() {
    for path in [OUTBOUND, INBOUND, FORWARDED] {
        let cluster = &mut small_cluster();
        path.pool(cluster, 1..CAPACITY / 2);
        let mut waiting = Vec::new();
        for port in 2_000..2_000 + CAPACITY / 7 {
            let closing = path.connect(cluster, port + 1_000).unwrap();
            assert!(closing.gets(cluster, FIN | ACK) && closing.sends(cluster, FIN | ACK));
            waiting.push((closing, ACK));
            waiting.push((path.syn(cluster, port).unwrap(), SYN | ACK));
            waiting.push((path.datagram(cluster, port), 0));
        }
        set_time(cluster, 29);
        for port in 10_000..10_000 + 3 * CAPACITY {
            path.connect(cluster, port).unwrap().close(cluster);
        }
        assert!(
            waiting.iter().all(|(it, flags)| it.gets(cluster, *flags)),
            "{path:?}"
        );
        assert_eq!(cluster.nodes[0].counted().evicted, [0; 3]);
    }
}

#[test]
fn a_connection_whose_third_segment_has_its_fin_is_established() {
    for path in [OUTBOUND, INBOUND] {
        let cluster = &mut small_cluster();
        let request = path.syn(cluster, 1).unwrap();
        assert!(request.gets(cluster, SYN | ACK) && request.sends(cluster, FIN | ACK));
        assert_eq!(established(cluster, 0), 1);
    }
}

#[test]
fn a_full_table_refuses_only_the_clients_that_have_their_quota() {
    for (greedy, other) in [
        (OUTBOUND, OTHER_OUTBOUND),
        (INBOUND, OTHER_INBOUND),
        (FORWARDED, OTHER_INBOUND),
    ] {
        let cluster = &mut small_cluster();
        let pool = greedy.pool(cluster, 1..1 + CAPACITY + CAPACITY / 8);
        assert!(greedy.syn(cluster, 5_000).is_none());
        let reserve = other.pool(cluster, 1..1 + QUOTA);
        assert!(other.syn(cluster, 5_000).is_none());
        assert_eq!(drops(cluster, DropReason::TableFull), 2);
        assert!(pool.iter().all(|it| it.gets(cluster, ACK)));

        for connection in reserve.iter().chain(&pool[..1]) {
            connection.close(cluster);
        }
        assert!(greedy.connect(cluster, 5_000).is_some());
    }
}

#[test]
fn handshakes_that_were_begun_early_do_not_take_the_reserve() {
    for (greedy, other) in [(OUTBOUND, OTHER_OUTBOUND), (INBOUND, OTHER_INBOUND)] {
        let cluster = &mut small_cluster();
        let begun: Vec<_> = (1..CAPACITY / 2 * 3)
            .filter_map(|port| greedy.syn(cluster, port))
            .collect();
        let completed = begun.iter().filter(|it| it.completes(cluster)).count();
        let most = usize::from(CAPACITY + CAPACITY / 16 * 3);
        assert_eq!([completed, established(cluster, 0)], [most; 2]);
        other.pool(cluster, 1..1 + QUOTA);
    }
}

#[test]
fn udp_streams_get_the_whole_capacity_and_keep_no_connection_out() {
    for path in [OUTBOUND, INBOUND] {
        let cluster = &mut small_cluster();
        let ports = 1..=CAPACITY + QUOTA;
        let streams: Vec<_> = ports.map(|port| path.datagram(cluster, port)).collect();
        assert!(streams.iter().all(|it| it.completes(cluster)));
        assert_eq!(
            established(cluster, 0),
            usize::from(CAPACITY / 16),
            "short exchanges"
        );
        set_time(cluster, 2);
        assert!(streams.iter().all(|it| it.gets(cluster, 0)));
        assert_eq!(established(cluster, 0), usize::from(CAPACITY));
        path.pool(cluster, 1..1 + CAPACITY / 8);
    }
}

#[test]
fn replies_alone_establish_a_udp_stream_only_if_its_request_cannot_be_spoofed() {
    for (path, expected) in [(OUTBOUND, 1), (INBOUND, 0)] {
        let cluster = &mut small_cluster();
        let stream = path.datagram(cluster, 1);
        for (second, expected) in [(0, 0), (1, 0), (2, expected)] {
            set_time(cluster, second);
            assert!(stream.gets(cluster, 0));
            assert_eq!(established(cluster, 0), expected, "{path:?} {second}");
        }
    }
}

/// The ingress node sees no reply, so it cannot tell these from spoofed ones.
#[test]
fn dsr_connections_beyond_their_quota_are_established_on_the_backend_node_only() {
    let cluster = &mut small_cluster();
    let key = PublishedKey {
        port_be: PUBLISHED.to_be(),
        proto: 6,
        pad: 0,
    };
    let port = PublishedValue {
        service: 9,
        target_port_be: TARGET.to_be(),
        backend_count: 1,
        flags: DSR,
        ..PublishedValue::default()
    };
    cluster.nodes[1].put(names::PUBLISHED, key, port).unwrap();
    let pool = FORWARDED.pool(cluster, 1..1 + CAPACITY);
    for port in 10_000..10_000 + 4 * CAPACITY {
        FORWARDED.syn(cluster, port).unwrap();
    }
    assert!(
        pool.iter()
            .all(|it| it.gets(cluster, ACK) && it.sends(cluster, ACK))
    );
    let found = [0, 1].map(|node| established(cluster, node));
    assert_eq!(found, [CAPACITY, 4 * QUOTA].map(usize::from));
}
