//! The truth table of policies: every kind of source, to every kind of address, on every path, in
//! both families, with TCP, UDP and ICMP. What passes is what `policy check` says.

mod probes;
mod world;

use std::net::{IpAddr, SocketAddr};

use swarm_model::{
    labels::policy::{
        Ports,
        check::{Client, Dialled, End, Path, Way, verdict},
    },
    types::{Protocol, PublishMode},
};

use self::{
    probes::{Kind, Probe, settle},
    world::{HOST_MODE, MESH, PRIVATE, Party, World, network_of},
};

/// What is sent to an address that no published port translates.
const DIRECT: [(Kind, u16); 7] = [
    (Kind::Tcp, MESH),
    (Kind::Udp, MESH),
    (Kind::Tcp, HOST_MODE),
    (Kind::Udp, HOST_MODE),
    (Kind::Tcp, PRIVATE),
    (Kind::Udp, PRIVATE),
    (Kind::Ping, 0),
];

/// A probe of one source, and what `swarm_model` expects of it.
#[derive(Debug)]
struct Cell {
    kind: Kind,
    to: SocketAddr,
    /// The service, and the port of its task.
    target: Option<(String, u16)>,
    way: Way,
}

fn ports(kind: Kind, port: u16) -> Ports {
    match kind {
        Kind::Tcp => Ports::single(Protocol::Tcp, port),
        Kind::Udp => Ports::single(Protocol::Udp, port),
        Kind::Ping => Ports::Icmp,
    }
}

fn end(party: &Party, dialled: IpAddr) -> &End {
    &party.ends[usize::from(dialled.is_ipv6())]
}

/// By the VIPs and the task's addresses, on the networks that the source has a route to.
fn on_networks(from: &Party, to: &Party) -> Vec<Cell> {
    let mut cells = Vec::new();
    let is_node = matches!(from.ends[0], End::Node(_));
    for &address in to.addresses.iter().chain(&to.vips) {
        let network = network_of(address);
        let is_on =
            |own: &IpAddr| own.is_ipv6() == address.is_ipv6() && network_of(*own) == network;
        let is_container = !is_node && !matches!(from.ends[0], End::Outside(_));
        let is_neighbour = is_container && from.addresses.iter().any(is_on);
        let path = match &network {
            Some(it) if is_neighbour => Path::Network(&it.network),
            None if is_neighbour || (is_node && !to.vips.contains(&address)) => Path::Ingress,
            Some(_) | None => continue,
        };
        cells.extend(DIRECT.map(|(kind, port)| Cell {
            kind,
            to: (address, port).into(),
            target: Some((to.name.clone(), port)),
            way: verdict(end(from, address), &to.ends[0], ports(kind, port), path),
        }));
    }
    cells
}

/// By the published ports, at each address of each node that has them.
fn on_published_ports(world: &World, from: &Party, to: &Party) -> Vec<Cell> {
    let mut cells = Vec::new();
    let nodes = (1..).zip(&world.nodes);
    for (node, &address) in nodes.flat_map(|(node, all)| all.iter().map(move |it| (node, it))) {
        let family = usize::from(address.is_ipv6());
        let client = match (end(from, address), from.host) {
            (_, Some(own)) if own != node => Client::At(world.nodes[own - 1][family]),
            (End::Node(_), _) => Client::Local,
            (End::Outside(_), _) => Client::At(from.addresses[family]),
            (End::Service(_) | End::Container(..) | End::Named(_), _) => Client::At(address),
        };
        let all = to.member().unwrap().ports.iter();
        for port in
            all.filter(|it| it.publish_mode == PublishMode::Ingress || to.host == Some(node))
        {
            let kind = if port.protocol == Protocol::Tcp {
                Kind::Tcp
            } else {
                Kind::Udp
            };
            let path = Path::Published(Dialled {
                port,
                address: Some(address),
                client,
                allow_list: None,
            });
            cells.push(Cell {
                kind,
                to: (address, port.published_port).into(),
                target: Some((to.name.clone(), port.target_port)),
                way: verdict(
                    end(from, address),
                    &to.ends[0],
                    ports(kind, port.target_port),
                    path,
                ),
            });
        }
    }
    cells
}

/// To a server outside, and to the nodes' own processes.
fn outbound(world: &World, from: &Party) -> Vec<Cell> {
    let nodes = world
        .nodes
        .iter()
        .flatten()
        .map(|it| (*it, End::Node(Some(*it))));
    let servers = nodes.chain(world.outside.map(|it| (it, End::Outside(Some(it)))));
    let cells = servers.flat_map(|(address, to)| {
        [(Kind::Tcp, MESH), (Kind::Udp, MESH), (Kind::Ping, 0)].map(|(kind, port)| Cell {
            kind,
            to: (address, port).into(),
            target: None,
            way: verdict(end(from, address), &to, ports(kind, port), Path::Outbound),
        })
    });
    cells.collect()
}

/// Whether each probe passes. The allowed ones are sent a second time after all others, so that a
/// forbidden one has had its time to arrive.
fn observe(world: &World, from: &Party, cells: &[Cell]) -> Vec<bool> {
    let start = |cells: Vec<&Cell>| {
        let send = || {
            Ok(cells
                .iter()
                .map(|it| Probe::start(it.kind, it.to))
                .collect::<Vec<_>>())
        };
        from.netns.run(send).unwrap()
    };
    let probes = start(cells.iter().collect());
    let allowed = probes.iter().zip(cells).filter(|(_, it)| it.way.is_open);
    settle(allowed.clone().map(|(probe, _)| probe), &world.servers);
    let passed = allowed.filter(|(probe, _)| probe.has_passed(&world.servers));
    settle(
        start(passed.map(|(_, cell)| cell).collect()).iter(),
        &world.servers,
    );
    probes
        .iter()
        .map(|it| it.has_passed(&world.servers))
        .collect()
}

/// Where the command's exit status is not whether any IPv4 probe for that port has passed.
fn against_the_command(
    world: &World,
    from: &Party,
    to: &Party,
    seen: &[(&Cell, bool)],
) -> Vec<String> {
    let asked = [
        (Kind::Tcp, MESH, "tcp"),
        (Kind::Udp, HOST_MODE, "udp"),
        (Kind::Tcp, PRIVATE, "tcp"),
    ];
    let differences = asked.into_iter().filter_map(|(kind, port, protocol)| {
        let is_it = |cell: &Cell| {
            cell.kind == kind && cell.to.is_ipv4() && cell.target == Some((to.name.clone(), port))
        };
        let passes = seen.iter().any(|(cell, passed)| *passed && is_it(cell));
        let command = format!("policy check {} {}:{port}/{protocol}", from.name, to.name);
        let said = world.swarm.run(&command);
        (said.is_ok() != passes).then(|| format!("{command}: {said:?}, but passes: {passes}"))
    });
    differences.collect()
}

/// The numbers of probes that have passed, and that have not.
#[derive(Debug, Default)]
struct Counts {
    allowed: usize,
    denied: usize,
}

/// Sends all probes of these sources, and fails if one has another fate than its verdict.
fn assert_verdicts<'w>(world: &World, sources: impl Iterator<Item = &'w Party>) -> Counts {
    let mut wrong = Vec::new();
    let mut counts = Counts::default();
    let mut timeouts = 0;

    for from in sources {
        let to_services = world.destinations.iter().map(|to| {
            let mut cells = on_networks(from, to);
            cells.extend(on_published_ports(world, from, to));
            (Some(to), cells)
        });
        for (to, cells) in to_services.chain([(None, outbound(world, from))]) {
            let seen: Vec<_> = cells.iter().zip(observe(world, from, &cells)).collect();
            for (cell, passed) in &seen {
                counts.allowed += usize::from(*passed);
                counts.denied += usize::from(!*passed);
                if *passed != cell.way.is_open {
                    wrong.push(format!("{} {cell:?} passes: {passed}", from.name));
                }
            }
            if let Some(to) = to {
                wrong.extend(against_the_command(world, from, to, &seen));
            }

            // An allowed probe that does not pass takes a whole timeout.
            let has_timed_out = seen
                .iter()
                .any(|(cell, passed)| cell.way.is_open && !passed);
            timeouts += usize::from(has_timed_out);
            assert!(timeouts < 3, "{}", wrong.join("\n"));
        }
    }

    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    counts
}

#[test]
fn what_passes_is_what_policy_check_says_on_every_path() {
    let world = World::start();
    let counts = assert_verdicts(&world, world.sources.iter());
    assert!(counts.allowed > 1500 && counts.denied > 1500, "{counts:?}");
}

/// The gate's part of the table.
#[test]
fn what_passes_from_a_task_and_from_the_outside_is_what_policy_check_says() {
    let world = World::start();
    let names = ["good".to_owned(), world.outside[0].to_string()];
    let sources = names.iter().map(|name| {
        let mut all = world.sources.iter();
        all.find(|source| source.name == *name).unwrap()
    });

    let counts = assert_verdicts(&world, sources);
    assert!(counts.allowed > 200 && counts.denied > 200, "{counts:?}");
}
