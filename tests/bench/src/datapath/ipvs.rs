//! A VIP and the routing mesh beside IPVS over the kernel's VXLAN and a bridge, which is what Docker
//! uses. `cargo xtask bench ipvs` runs this under an emulated kernel that has IPVS, so only the ratios
//! say something. IPVS is in the namespace of the client or of the ingress node, which saves it
//! Docker's hop through a further one, and its rules of iptables.

use std::cell::RefCell;

use swarm_testkit::{
    netns::Netns,
    traffic::{Endpoint, Frontend},
};
use swarm_tests_bpf::{cluster::Cluster, netns, world};

use crate::{
    datapath::{
        load_balancing::{Measured, repeat, rows},
        peers::{self, Namespaces, Route},
        programs,
    },
    table::Row,
};

/// Namespaces without a lab, for which the emulated machine has no containerd.
impl Namespaces for RefCell<Vec<netns::Netns>> {
    fn namespace(&self, role: &str) -> anyhow::Result<(String, Netns)> {
        let made = netns::Netns::new(role)?;
        let handle = (made.name().to_owned(), made.clone());
        self.borrow_mut().push(made);
        Ok(handle)
    }
}

pub(crate) fn measure(rounds: u32) -> anyhow::Result<Vec<Row>> {
    let mut cluster = Cluster::new("v")?;
    let (vip, mesh) = (programs::to_vip(&mut cluster)?, to_mesh(&mut cluster)?);
    let namespaces = RefCell::default();
    let [their_vip, their_mesh] = ipvs(&namespaces, vip.frontend)?;
    let all = [
        ("VIP", vip),
        ("IPVS, VIP", their_vip),
        ("mesh", mesh),
        ("IPVS, mesh", their_mesh),
    ];
    let mut all = all.map(|(name, route)| Measured::new(name, route).shortened());
    repeat(&mut all, rounds)?;
    let targets = [Some(1.0 / 1.3), Some(1.3)];
    rows(
        &all,
        &[
            ("VIP", "IPVS, VIP", targets),
            ("mesh", "IPVS, mesh", targets),
        ],
    )
}

fn to_mesh(cluster: &mut Cluster) -> anyhow::Result<Route> {
    /// The number of `FAR` on the ingress network.
    const BACKEND: u32 = 4;
    for node in [&mut cluster.node_a, &mut cluster.node_b] {
        world::publish(node, 9, &[BACKEND])?;
    }
    Ok(Route {
        from: cluster.client.clone(),
        frontend: Frontend {
            port: world::TARGET,
            address: (world::NODE_A, world::PUBLISHED).into(),
        },
        to: Endpoint {
            netns: cluster.far.clone(),
            address: world::FAR_INGRESS.into(),
        },
    })
}

/// A task's route through `vip`, and an outside client's through a port of that task's host.
fn ipvs(namespaces: &impl Namespaces, vip: Frontend) -> anyhow::Result<[Route; 2]> {
    let path = peers::vxlan_on_bridge(namespaces)?;
    let (name, client) = namespaces.namespace("ipvs-client")?;
    let mesh = Frontend {
        address: ([10, 78, 7, 1], vip.port).into(),
        ..vip
    };
    let (task, [host, _], backend) = (&path.from.netns, &path.cable, path.to.address);
    let cable = format!("ip link add outside up type veth peer name eth0 netns {name}");
    for (netns, words) in [
        (task, "ip route add default dev eth0"),
        (host, &cable),
        (host, "ip addr add 10.78.7.1/24 dev outside"),
        (host, "ip addr add 10.78.3.254/24 dev br0"),
        (host, "sysctl -qw net.ipv4.ip_forward=1"),
        (&client, "ip addr add 10.78.7.2/24 dev eth0"),
        (&client, "ip link set eth0 up"),
        (&path.to.netns, "ip route add default via 10.78.3.254"),
    ] {
        peers::execute(netns, words)?;
    }
    for (netns, Frontend { address, .. }) in [(task, vip), (host, mesh)] {
        peers::execute(netns, &format!("ipvsadm -A -t {address} -s rr"))?;
        peers::execute(netns, &format!("ipvsadm -a -t {address} -r {backend} -m"))?;
    }
    let route = |from, frontend| Route {
        from,
        frontend,
        to: path.to.clone(),
    };
    Ok([route(task.clone(), vip), route(client, mesh)])
}
