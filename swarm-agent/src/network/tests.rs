//! Containers that belong to no task, with the real programs, while the host joins and leaves a
//! swarm.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::{TcpListener, TcpStream, UdpSocket},
    path::Path,
    process::Command,
    sync::Arc,
    time::Duration,
};

use nix::mount::{MntFlags, umount2};
use swarm_agent_core::datapath::{EndpointSpec, InterfaceSpec, NetworkMode};
use swarm_agent_net::{
    NetnsDir,
    dns::{NameTable, SharedNames},
    netns::Netns,
};
use tokio::task::JoinSet;

use super::*;
use crate::{host::interfaces, testing};

const TIMEOUT: Duration = Duration::from_secs(10);
/// The host has the address of [`testing::node_state`], and this is its router.
const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 1, 0, 254);

impl Network {
    /// The network of a node, with real namespaces and a data plane that accepts everything.
    pub(crate) fn without_kernel(dir: &Path) -> Self {
        let loaded = Loaded {
            address: Ipv4Addr::LOCALHOST.into(),
            mtu: 1450,
            is_in_swarm: true,
            assignments: None,
            host_endpoint: None,
            watchers: JoinSet::new(),
        };
        Self {
            plane: DataPlane::scripted(std::iter::repeat_n(Ok(()), 1000)),
            loaded: Some(loaded).into(),
            ..testing::network(&testing::options(dir, &[]))
        }
    }
}

fn ip(words: &str) -> String {
    let output = Command::new("ip").args(words.split(' ')).output().unwrap();
    assert!(output.status.success(), "ip {words}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Gives the test's namespace a NIC, and returns the namespace at its other end.
fn router(dir: &Path) -> Netns {
    let router = NetnsDir::open(dir.join("lan"))
        .unwrap()
        .ensure("router")
        .unwrap();
    let path = router.path().display();
    ip(&format!(
        "link add eth0 type veth peer name lan0 netns {path}"
    ));
    for words in [
        "link set lo up",
        "link set eth0 up",
        "addr add 10.1.0.1/24 dev eth0",
    ] {
        ip(words);
    }
    ip(&format!("route add default via {ROUTER}"));
    let set_up = || {
        [
            ip("link set lan0 up"),
            ip(&format!("addr add {ROUTER}/24 dev lan0")),
        ]
    };
    router.run_in(set_up).unwrap();
    router
}

/// Connects a container to the node-local network. Its resolver knows the name `db`.
async fn connect(network: &Network, owner: &Owner) -> (Netns, Ipv4Addr) {
    let address = network.addresses().allocate(owner.clone()).unwrap();
    let LocalNetwork {
        subnet, gateway, ..
    } = LocalNetwork::DEFAULT;
    let mut names = NameTable::default();
    names.preferred.insert("db".into(), vec![address.into()]);
    let endpoint = Endpoint {
        spec: EndpointSpec {
            owner: owner.clone(),
            mode: NetworkMode::Private,
            interfaces: vec![InterfaceSpec::local(address, subnet, gateway)],
            sysctls: BTreeMap::new(),
            has_net_admin: false,
            network_names: BTreeMap::new(),
        },
        dns: Some(Dns {
            names: Arc::new(SharedNames::new(names)),
            nameservers: Vec::new(),
        }),
    };
    network.connect(endpoint).await.unwrap();
    (network.namespace(owner).unwrap().unwrap(), address)
}

fn open(from: &Netns, to: &Netns, address: Ipv4Addr) -> [TcpStream; 2] {
    let listener = to
        .run_in(|| TcpListener::bind("0.0.0.0:0").unwrap())
        .unwrap();
    let target = (address, listener.local_addr().unwrap().port()).into();
    let client = from.run_in(move || TcpStream::connect_timeout(&target, TIMEOUT).unwrap());
    [client.unwrap(), listener.accept().unwrap().0]
}

fn assert_open(connections: &[[TcpStream; 2]]) {
    for [client, server] in connections {
        for (mut sender, mut receiver) in [(client, server), (server, client)] {
            let mut byte = [0];
            sender.write_all(b"x").unwrap();
            receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
            receiver.read_exact(&mut byte).unwrap();
            assert_eq!(&byte, b"x");
        }
    }
}

/// The address with which a container's resolver replies to a query for `db`.
async fn resolve(container: &Netns) -> Ipv4Addr {
    const QUERY: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x02db\0\0\x01\0\x01";
    let query = || {
        let (socket, mut reply) = (UdpSocket::bind("127.0.0.1:0").unwrap(), [0; 512]);
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket.send_to(QUERY, "127.0.0.11:53").unwrap();
        let length = socket.recv(&mut reply).unwrap();
        Ipv4Addr::from(*reply[..length].last_chunk::<4>().unwrap())
    };
    container.run_in_async(query).await.unwrap()
}

/// The host's interfaces, without its NIC and loopback.
async fn our_interfaces(network: &Network) -> Vec<String> {
    let links = network.netlink.links().await.unwrap().into_iter();
    let names = links.map(|link| link.name);
    names.filter(|name| name.starts_with("sw")).collect()
}

#[tokio::test]
#[ignore = "needs root"]
async fn containers_keep_their_connections_while_the_host_joins_and_leaves_a_swarm() {
    testing::isolate();
    let dir = tempfile::tempdir().unwrap();
    let (router, options) = (router(dir.path()), testing::options(dir.path(), &[]));
    let network = testing::network(&options);
    let owners = ["a", "b"].map(|id| Owner::Container(id.into()));
    let (first, first_address) = connect(&network, &owners[0]).await;
    let (second, second_address) = connect(&network, &owners[1]).await;
    let both = || {
        [
            open(&first, &second, second_address),
            open(&first, &router, ROUTER),
        ]
    };
    let mut connections = Vec::from(both());
    assert_open(&connections);

    let node = testing::node_state();
    let underlay = interfaces::underlay(&network.netlink, node.announced()).await;
    network.join(&node, &underlay.unwrap()).await.unwrap();
    network.assign(Arc::default()).await.unwrap();
    let before = our_interfaces(&network).await;
    assert!(before.contains(&"swtunnel".into()), "{before:?}");
    let task = Owner::Task(testing::NODE.parse().unwrap());
    let (of_task, _) = connect(&network, &task).await;
    assert_open(&[open(&of_task, &first, first_address)]);
    connections.extend(both());
    assert_open(&connections);

    assert_eq!(network.leave().await, [""; 0]);
    let mut expected = before;
    expected.retain(|name| name != "swtunnel" && !name.starts_with("swdecap"));
    assert_eq!(our_interfaces(&network).await, expected);
    assert!(network.namespace(&task).unwrap().is_none());
    assert_eq!(network.addresses().address_of(&task), None);
    let late = network.assign(Arc::default()).await;
    assert!(matches!(late, Err(DataPlaneError::Down)), "{late:?}");
    connections.extend(both());
    assert_open(&connections);
    assert_eq!(resolve(&first).await, first_address);

    for owner in &owners {
        network.disconnect(owner).await.unwrap();
    }
    assert!(our_interfaces(&network).await.contains(&"swlocal0".into()));
    assert_eq!(network.leave().await, [""; 0]);
    let is_clean = async { while !our_interfaces(&network).await.is_empty() {} };
    tokio::time::timeout(TIMEOUT, is_clean).await.unwrap();
    let pins = fs::read_dir(&options.bpffs).unwrap().flatten();
    assert_eq!(pins.filter(|pin| pin.path().is_dir()).count(), 0);
    for mounted in [&options.bpffs, router.path()] {
        umount2(mounted, MntFlags::MNT_DETACH).unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_parent_interface_of_the_operator_outlives_its_macvlan_network() {
    testing::isolate();
    let add = [
        "link", "add", "lan", "type", "veth", "peer", "name", "other",
    ];
    assert!(Command::new("ip").args(add).status().unwrap().success());
    let dir = tempfile::tempdir().unwrap();
    let network = testing::network(&testing::options(dir.path(), &[]));
    network.release_parent("lan").await.unwrap();
    nix::net::if_::if_nametoindex("lan").unwrap();
}
