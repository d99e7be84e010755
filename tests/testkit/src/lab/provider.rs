//! Gives a lab's hosts the networks that providers hand out. The switch becomes the provider's
//! router, with one more machine behind it as the internet.

use std::net::Ipv4Addr;

use super::{Host, Lab};
use crate::{
    netns::{Netns, run},
    traffic::Endpoint,
};

/// The network of a rented host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// A /32 with an on-link gateway, which also routes between the hosts.
    SingleAddress,
    /// A public NIC with the default route, and a private one with an MTU of 1400.
    TwoNics,
    /// A second address on the NIC that is lower than the first, and that the provider does not route.
    LowerAddress,
    /// A further /32, which the provider routes to the host.
    FloatingAddress,
}

impl Shape {
    /// The address at which the internet reaches a host.
    pub const fn public_address(self, host: &Host) -> Ipv4Addr {
        match self {
            Self::SingleAddress | Self::LowerAddress => host.ip(),
            Self::TwoNics => Ipv4Addr::new(203, 0, 113, host.ip().octets()[3]),
            Self::FloatingAddress => Ipv4Addr::new(10, 3, 0, host.ip().octets()[3]),
        }
    }

    /// The source address of a host's own connections to the internet.
    pub const fn source_address(self, host: &Host) -> Ipv4Addr {
        if matches!(self, Self::TwoNics) {
            self.public_address(host)
        } else {
            host.ip()
        }
    }

    /// The commands for the router and for a host, in this order.
    fn scripts(self, host: &Host, port: usize) -> [String; 2] {
        let (own, public, netns) = (
            host.ip(),
            self.public_address(host),
            host.netns().path().display(),
        );
        let [a, b, c, last] = own.octets();
        match self {
            Self::SingleAddress => [
                format!("bridge link set dev port{port} isolated on"),
                format!("ip -4 addr flush dev eth0; ip addr add {own}/32 dev eth0
                    ip route add default via {a}.{b}.{c}.1 dev eth0 onlink"),
            ],
            Self::TwoNics => [
                format!("ip link add public{port} master public up type veth peer name eth1 netns {netns}
                    ip link set port{port} mtu 1400"),
                format!("ip link set eth0 mtu 1400; ip link set eth1 up
                    ip addr add {public}/24 dev eth1; ip route replace default via 203.0.113.1"),
            ],
            Self::LowerAddress => [String::new(), format!("ip addr add 10.10.0.{last}/16 dev eth0")],
            Self::FloatingAddress => [
                format!("ip route add {public} via {own}"),
                format!("ip addr add {public}/32 dev eth0"),
            ],
        }
    }
}

impl Lab {
    /// Rewires all hosts, and returns the machine on the internet.
    pub fn reshape(&self, shape: Shape) -> anyhow::Result<Endpoint> {
        let sh = |netns: &Netns, script: &str| run(netns.command("sh").args(["-ec", script]));
        let ((name, netns), router) = (self.namespace("internet")?, self.switch());
        let address = Ipv4Addr::new(198, 51, 100, 9);
        let routing = format!(
            "cd /proc/sys/net/ipv4/conf; echo 1 | tee all/forwarding all/rp_filter
            echo 0 | tee */send_redirects
            ip link add public up type bridge; ip addr add 203.0.113.1/24 dev public
            ip link add uplink up type veth peer name eth0 netns {name}
            ip addr add 198.51.100.1/24 dev uplink
            ip -n {name} link set eth0 up; ip -n {name} addr add {address}/24 dev eth0
            ip -n {name} route add default via 198.51.100.1"
        );
        sh(&router, &routing)?;
        for (port, host) in self.hosts().iter().enumerate() {
            let [of_router, of_host] = shape.scripts(host, port);
            sh(&router, &of_router)?;
            sh(host.netns(), &of_host)?;
        }
        Ok(Endpoint { netns, address })
    }
}
