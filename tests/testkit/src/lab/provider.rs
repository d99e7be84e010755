//! Profiles of cloud providers, which imitate what their documents state about a host's network.
//!
//! The lab's switch becomes the provider's router, with one more machine behind it as the internet.
//! On every profile, hosts share no link and so get no broadcasts, the router drops packets with a
//! foreign source, and its stateful firewall admits only the ports that the manual names. No profile
//! uses a provider's metadata or resolver address.

use std::net::Ipv4Addr;

use super::{Host, Lab};
use crate::{
    netns::{Netns, run},
    traffic::Endpoint,
};

/// The address of the machine on the internet.
const INTERNET: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 9);
/// The router's address towards public NICs.
const PUBLIC_GATEWAY: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);

/// How a host is connected to the internet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Uplink {
    /// The router translates a public address one to one, and the host does not know it.
    Nat,
    /// A second NIC has the public address and the default route.
    Nic { prefix_len: u8 },
}

/// A second public address, for a load balancer or for failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SecondAddress {
    /// An address that is routed to the host, which has a route of type `local` for it.
    LocalRoute,
    /// An address that is routed to the host, which has it as a further /32 on its public NIC.
    Floating,
    /// An address that the router translates to a further private address on the public NIC.
    Anchor,
}

/// The network of a provider's hosts.
#[derive(Clone, Copy, Debug)]
pub struct Provider {
    /// The MTU of the private network. The internet has 1500.
    mtu: u32,
    /// The prefix length of a host's private address.
    prefix_len: u8,
    uplink: Uplink,
    second_address: Option<SecondAddress>,
    /// UDP ports that the network drops, as source or destination.
    reserved_ports: &'static [u16],
}

impl Provider {
    /// Jumbo frames end at the internet gateway:
    /// <https://docs.aws.amazon.com/AWSEC2/latest/UserGuide/network_mtu.html>.
    pub const AWS: Self = Self {
        mtu: 9001,
        prefix_len: 24,
        uplink: Uplink::Nat,
        second_address: None,
        reserved_ports: &[],
    };

    /// <https://learn.microsoft.com/azure/virtual-network/virtual-networks-faq> reserves 65330 and
    /// rules out broadcasts. <https://github.com/Azure/AKS/issues/2250> reports 4791.
    pub const AZURE: Self = Self {
        mtu: 1500,
        reserved_ports: &[4791, 65_330],
        ..Self::AWS
    };

    /// <https://cloud.google.com/vpc/docs/mtu> has the MTU. The guest agent makes the local route:
    /// <https://github.com/GoogleCloudPlatform/guest-agent>.
    pub const GCP: Self = Self {
        mtu: 1460,
        prefix_len: 32,
        second_address: Some(SecondAddress::LocalRoute),
        ..Self::AWS
    };

    /// <https://docs.hetzner.com/networking/networks/technical-concepts/architecture> has the MTU and
    /// the routes.
    pub const HETZNER: Self = Self {
        mtu: 1450,
        prefix_len: 32,
        uplink: Uplink::Nic { prefix_len: 32 },
        second_address: Some(SecondAddress::Floating),
        reserved_ports: &[],
    };

    /// <https://docs.digitalocean.com/products/droplets/details/limits/> rules out multicast and
    /// foreign sources. A reserved IP arrives at the anchor address.
    pub const DIGITALOCEAN: Self = Self {
        mtu: 1500,
        prefix_len: 24,
        uplink: Uplink::Nic { prefix_len: 24 },
        second_address: Some(SecondAddress::Anchor),
        reserved_ports: &[],
    };

    /// Whether hosts have two NICs, between whose addresses `swarm init` does not choose.
    pub const fn has_public_nic(self) -> bool {
        matches!(self.uplink, Uplink::Nic { .. })
    }

    /// The address that the internet sees for a host.
    pub const fn public_address(host: &Host) -> Ipv4Addr {
        Ipv4Addr::new(203, 0, 113, host.ip().octets()[3])
    }

    /// All addresses at which the internet reaches a host.
    pub fn public_addresses(self, host: &Host) -> Vec<Ipv4Addr> {
        let second = self.second_address.map(|_| second_address(host));
        [Self::public_address(host)]
            .into_iter()
            .chain(second)
            .collect()
    }

    /// The commands that make the switch a router and a firewall.
    fn router_script(self, internet: &str, published: &[u16]) -> String {
        let list = |ports: &[u16]| {
            ports
                .iter()
                .map(u16::to_string)
                .collect::<Vec<_>>()
                .join(", ")
        };
        let mtu = self.mtu;
        let published = list(published);
        let reserved = self
            .reserved_ports
            .iter()
            .map(|port| format!("udp sport {port} drop; udp dport {port} drop; "));
        let reserved: String = reserved.collect();
        format!(
            "cd /proc/sys/net/ipv4/conf; echo 1 | tee all/forwarding switch/proxy_arp_pvlan
            ip link add public up type bridge; ip addr add {PUBLIC_GATEWAY}/24 dev public
            echo 1 > public/proxy_arp_pvlan; echo 0 | tee */send_redirects
            echo 0 | tee ../neigh/switch/proxy_delay ../neigh/public/proxy_delay
            [ ! -d ../../bridge ] || echo 0 > ../../bridge/bridge-nf-call-iptables
            ip link set switch mtu {mtu}
            ip link add uplink up type veth peer name eth0 netns {internet}
            ip addr add 198.51.100.1/24 dev uplink
            ip -n {internet} link set eth0 up; ip -n {internet} addr add {INTERNET}/24 dev eth0
            ip -n {internet} route add default via 198.51.100.1
            nft 'table bridge provider {{
                chain sources {{ type filter hook prerouting priority 0; }}
            }}'
            nft 'table ip provider {{
                chain inbound {{ type nat hook prerouting priority dstnat; }}
                chain outbound {{ type nat hook postrouting priority srcnat; }}
                chain firewall {{
                    type filter hook forward priority 0; policy drop
                    {reserved}ct state established,related accept
                    oifname uplink accept
                    tcp dport {{ {published} }} accept
                    iifname switch oifname switch tcp dport 2377 accept
                    iifname switch oifname switch udp dport {{ 4789, 7946 }} accept
                }}
            }}'"
        )
    }

    /// The commands for a host's private NIC: those of the router, and those of the host.
    fn private_scripts(self, host: &Host, port: usize) -> [String; 2] {
        let Self {
            mtu, prefix_len, ..
        } = self;
        let own = host.ip();
        let second = second_address(host);
        let [a, b, c, _] = own.octets();
        let gateway = Ipv4Addr::new(a, b, c, 1);
        let sources = if self.second_address == Some(SecondAddress::LocalRoute) {
            format!("{own}, {second}")
        } else {
            own.to_string()
        };
        let of_router = format!(
            "ip link set port{port} mtu {mtu}; bridge link set dev port{port} isolated on
            nft 'add rule bridge provider sources iifname port{port} ip saddr != {{ {sources} }} drop'"
        );

        let routed = match (self.uplink, prefix_len) {
            (Uplink::Nat, _) => Some("default".to_owned()),
            (Uplink::Nic { .. }, 32) => Some(format!("{a}.{b}.0.0/16")),
            (Uplink::Nic { .. }, _) => None,
        };
        let route = routed.map_or_default(|to| {
            format!("ip route add {gateway} dev eth0; ip route add {to} via {gateway}")
        });
        let of_host = format!(
            "ip -4 addr flush dev eth0; ip link set eth0 mtu {mtu}
            ip addr add {own}/{prefix_len} dev eth0; {route}"
        );
        [of_router, of_host]
    }

    /// The same for its connection to the internet.
    fn uplink_scripts(self, host: &Host, port: usize) -> [String; 2] {
        let own = host.ip();
        let public = Self::public_address(host);
        let Uplink::Nic { prefix_len } = self.uplink else {
            // Connections to a public address of the own network are translated at both ends.
            let of_router = format!(
                "nft add rule ip provider inbound ip daddr {public} dnat to {own}
                nft add rule ip provider outbound ip saddr {own} oifname uplink snat to {public}
                nft add rule ip provider outbound ip saddr {own} ct status dnat snat to {public}"
            );
            return [of_router, String::new()];
        };

        let netns = host.netns().path().display();
        let sources = format!("{public}, {}, {}", second_address(host), anchor(host));
        let of_router = format!(
            "ip link add public{port} master public up type veth peer name eth1 netns {netns}
            bridge link set dev public{port} isolated on
            nft 'add rule bridge provider sources iifname public{port} ip saddr != {{ {sources} }} drop'"
        );
        let of_host = format!(
            "ip link set eth1 up; ip addr add {public}/{prefix_len} dev eth1
            ip route replace default via {PUBLIC_GATEWAY} dev eth1 onlink"
        );
        [of_router, of_host]
    }

    /// The same for its second public address.
    fn second_address_scripts(self, host: &Host) -> [String; 2] {
        let own = host.ip();
        let public = Self::public_address(host);
        let second = second_address(host);
        let anchor = anchor(host);
        match self.second_address {
            None => Default::default(),
            Some(SecondAddress::LocalRoute) => [
                format!("ip route add {second} via {own}"),
                format!("ip route add to local {second}/32 scope host dev eth0 proto 66"),
            ],
            Some(SecondAddress::Floating) => [
                format!("ip route add {second} via {public}"),
                format!("ip addr add {second}/32 dev eth1"),
            ],
            Some(SecondAddress::Anchor) => [
                format!(
                    "ip route add {anchor} dev public
                    nft add rule ip provider inbound ip daddr {second} dnat to {anchor}
                    nft add rule ip provider outbound ip saddr {public} ct status dnat snat to {second}"
                ),
                format!("ip addr add {anchor}/16 dev eth1"),
            ],
        }
    }
}

const fn second_address(host: &Host) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, host.ip().octets()[3])
}

/// A host's anchor address, which is lower than all its others.
const fn anchor(host: &Host) -> Ipv4Addr {
    Ipv4Addr::new(10, 10, 0, host.ip().octets()[3])
}

impl Lab {
    /// Moves all hosts to a provider whose firewall also admits these published TCP ports. Returns
    /// the machine on the internet.
    pub fn move_to(&self, provider: Provider, published: &[u16]) -> anyhow::Result<Endpoint> {
        let sh = |netns: &Netns, script: &str| run(netns.command("sh").args(["-ec", script]));
        let ((name, netns), router) = (self.namespace("internet")?, self.switch());
        sh(&router, &provider.router_script(&name, published))?;

        for (port, host) in self.hosts().iter().enumerate() {
            for [of_router, of_host] in [
                provider.private_scripts(host, port),
                provider.uplink_scripts(host, port),
                provider.second_address_scripts(host),
            ] {
                sh(&router, &of_router)?;
                sh(host.netns(), &of_host)?;
            }
        }
        Ok(Endpoint {
            netns,
            address: INTERNET,
        })
    }
}
