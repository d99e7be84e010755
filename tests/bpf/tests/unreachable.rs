//! A task learns that a destination is unreachable, as it does under Docker.

use std::io::ErrorKind;
use std::net::TcpStream;
use std::time::Duration;

use swarm_testkit::connection::at;
use swarm_tests_bpf::cluster::Cluster;

fn failure(cluster: &Cluster, to: [u8; 4]) -> ErrorKind {
    let connect = || TcpStream::connect_timeout(&at(to, 80).into(), Duration::from_secs(30));
    cluster
        .one
        .run(|| Ok(connect()))
        .unwrap()
        .unwrap_err()
        .kind()
}

#[test]
fn a_destination_without_a_route_or_without_a_machine_gives_no_route_to_host() {
    let cluster = Cluster::new("h").unwrap();
    cluster
        .a
        .ip(&["route", "add", "unreachable", "198.51.100.0/24"])
        .unwrap();
    for to in [[198, 51, 100, 1], [203, 0, 113, 1], [192, 0, 2, 77]] {
        assert_eq!(failure(&cluster, to), ErrorKind::HostUnreachable, "{to:?}");
    }
}
