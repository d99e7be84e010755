//! The routing mesh on hosts whose firewalls drop everything but the managers' port.

use std::{
    io::{self, Read as _},
    net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream},
    thread,
};

use anyhow::ensure;
use swarm_testkit::{
    lab::{Lab, Plan, ipv6_of},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use super::shell;

/// Neighbour discovery is the host's own traffic.
const CLOSE: &str = r#"
sysctl -qw net.ipv4.conf.all.rp_filter=1
nft add table inet fw
for hook in prerouting input forward output postrouting; do
    nft "add chain inet fw $hook { type filter hook $hook priority -400; policy drop; }
        add rule inet fw $hook udp dport 4789 counter drop
        add rule inet fw $hook tcp dport 2377 accept
        add rule inet fw $hook tcp sport 2377 accept
        add rule inet fw $hook meta l4proto ipv6-icmp accept"
done"#;
const BYTES: u64 = 4_000_000;

/// A service with a task on each host. The test listens in the second one.
struct Site {
    swarm: Swarm,
    listener: TcpListener,
}

impl Site {
    fn start(is_underlay_v6: bool) -> Self {
        let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
        lab.add_ipv6().unwrap();
        for host in lab.hosts_mut() {
            host.spawn_agent().unwrap();
        }
        let [one, two] = [1, 2].map(|it| addresses(&lab, it)[usize::from(is_underlay_v6)]);
        let swarm = Swarm { lab };
        swarm
            .run(&format!(
                "swarm init --dispatcher-heartbeat=1m --trusted-subnets=2001:db8::/32 --advertise-addr={one}"
            ))
            .unwrap();
        let (token, own) = (
            swarm.worker_token().unwrap(),
            format!("--advertise-addr={two}"),
        );
        let manager = SocketAddr::from((one, 2377)).to_string();
        swarm
            .lab
            .host(2)
            .swarm(&["swarm", "join", "--token", &token, &own, &manager])
            .unwrap();
        // A task need not listen on every port of a long range.
        let tasks = swarm
            .create(
                "web",
                2,
                &["--publish=8080-8089:80-89", "--replicas-max-per-node=1"],
            )
            .unwrap();
        let listen = || Ok(TcpListener::bind((Ipv6Addr::UNSPECIFIED, 81))?);
        let listener = tasks[1].netns().run(listen).unwrap();
        swarm.until_served().unwrap();
        Self { swarm, listener }
    }

    /// Both ends of a connection through a host, for each IP family.
    fn connect(&self, host: usize) -> [(TcpStream, TcpStream); 2] {
        addresses(&self.swarm.lab, host).map(|address| {
            let open = || {
                Ok(TcpStream::connect_timeout(
                    &(address, 8081).into(),
                    CONVERGE_TIMEOUT,
                )?)
            };
            let client = self.swarm.lab.client().run(open).unwrap();
            client.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
            (client, self.listener.accept().unwrap().0)
        })
    }

    fn assert_no_vxlan_is_filtered(&self) {
        for host in self.swarm.lab.hosts() {
            let rules = shell(host.netns(), "nft list table inet fw");
            assert_eq!(rules.matches("counter packets 0 ").count(), 5, "{rules}");
        }
    }
}

fn addresses(lab: &Lab, host: usize) -> [IpAddr; 2] {
    let address = lab.host(host).ip();
    [address.into(), ipv6_of(address).into()]
}

fn download((client, server): &(TcpStream, TcpStream)) {
    let mut server = server.try_clone().unwrap();
    thread::spawn(move || io::copy(&mut io::repeat(7).take(BYTES), &mut server));
    let mut rest = client.take(BYTES);
    wait::until("the download", CONVERGE_TIMEOUT, || {
        io::copy(&mut rest.by_ref().take(BYTES / 8), &mut io::sink())?;
        ensure!(rest.limit() == 0, "{} bytes are missing", rest.limit());
        Ok(())
    })
    .unwrap();
}

#[test]
fn the_mesh_passes_a_firewall_that_drops_everything() {
    for is_underlay_v6 in [false, true] {
        let site = Site::start(is_underlay_v6);
        let (lab, open) = (&site.swarm.lab, site.connect(1));
        open.iter().for_each(download);
        for host in lab.hosts() {
            shell(host.netns(), CLOSE);
        }
        open.iter().for_each(download);
        // The first host returns the SYNs that it is offered.
        for _ in 0..12 {
            site.connect(2);
        }
        lab.shorten_frames().unwrap();
        site.connect(1).iter().for_each(download);
        site.assert_no_vxlan_is_filtered();
        let counters = lab.host(1).datapath(&["counters"]).unwrap();
        assert!(counters.contains("coalesced reply"), "{counters}");
    }
}

#[test]
fn downloads_outlast_the_agent_and_damage_to_the_interfaces_that_decapsulate_them() {
    let mut site = Site::start(false);
    let [open, _] = site.connect(1);
    let host = site.swarm.lab.host_mut(1);
    let links = "ip -oneline link show up | grep -o '^[0-9]*: swdecap.' | sort";
    let before = shell(host.netns(), links);
    assert_eq!(before.lines().count(), 2, "{before}");
    host.kill_agent().unwrap();
    download(&open);
    host.spawn_agent().unwrap();
    for damage in ["set swdecap0 down", "delete swdecap1", "delete swdecap0"] {
        shell(host.netns(), &format!("ip link {damage}"));
        wait::until("the repair", CONVERGE_TIMEOUT, || {
            let after = shell(host.netns(), links);
            ensure!(after == before, "{after}");
            Ok(())
        })
        .unwrap();
        download(&open);
    }
}
