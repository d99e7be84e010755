//! Ipvlan networks on the NIC that carries the overlay: first a service in the mode l2, then
//! containers in the modes l3 and l3s. All listen on the port that `web` publishes, which the
//! routing mesh must leave to them although their frames have the node's MAC address.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, ensure};
use swarm_testkit::{http, netns};

use crate::{
    images::SCRIPTS,
    load::{self, WEB},
    machine::Machine,
    report::{Aborted, note},
    run::{Run, until},
    swarm::Swarm,
};

/// The IPv6 address of the container `one`. It does not leave its machine.
const IPV6: &str = "fd00:18::10";
/// Prints the kernel's mode and flag, and the default routes, of the process `$pid`.
const INTERFACE: &str = "nsenter -t $pid -n ip -d link show eth0 | grep -o 'mode l[23]s* [a-z]*'
    for family in -4 -6; do nsenter -t $pid -n ip $family route show default; done | cut -d' ' -f1-3";
/// What a failure prints, of each machine.
const DETAILS: &str = "set +e; exec 2>&1
    for ns in /run/swarm/netns/*; do
        nsenter --net=$ns ip -d -s link show type ipvlan | grep . &&
            nsenter --net=$ns sh -c 'ip -br address; ip route; ip -6 route; ip neigh; ss -ltn'
    done
    ip route; ip neigh; timeout 20 swarm-agent datapath drops
    true";

/// A machine, and what differs from the other one.
struct Side<'a> {
    machine: &'a Machine,
    /// The task's address on the switch.
    task: Ipv4Addr,
    /// The flag in the mode l2.
    flag: &'static str,
    /// The mode of the network `routed`.
    mode: &'static str,
    /// The address of the container `one`, in a subnet that the machine routes.
    container: Ipv4Addr,
}

pub(super) fn run(run: &Run, swarm: &Swarm) -> Result<(), Aborted> {
    let sides = [
        (&swarm.manager, 64, "bridge", "l3"),
        (&swarm.worker, 96, "private", "l3s"),
    ];
    let sides = sides.map(|(machine, number, flag, mode)| Side {
        machine,
        task: run.address(number),
        flag,
        mode,
        container: Ipv4Addr::new(198, 18, number, 10),
    });
    let outcome = switched(run, swarm, &sides).and_then(|()| routed(run, swarm, &sides));
    run.report.check("the networks are removed", || {
        let remove = "docker rm --force one; docker network rm routed config";
        let of_swarm = swarm.manager.sh("docker network rm lan");
        swarm.both(|machine| machine.sh(remove))?;
        of_swarm.map(drop)
    });
    outcome
}

fn switched(run: &Run, swarm: &Swarm, sides: &[Side<'_>; 2]) -> Result<(), Aborted> {
    let (report, gateway) = (&run.report, run.lab.client_ip());
    let (subnet, serve) = (run.address(0), format!("/bin/httpd -f -p {WEB} -h /etc"));
    report.step("the networks and the service are created", || {
        both(swarm, sides, |side| side.create(subnet, gateway, &serve))?;
        let create = "docker network create -d ipvlan --scope swarm --config-from config lan";
        swarm.manager.sh(create)?;
        let flags = "--name lan --mode global --network lan --hostname '{{.Node.Hostname}}'";
        swarm.create_service(&format!("{flags} --stop-grace-period 1s"), &serve)
    })?;
    report.step(
        "l2: the segment reaches both tasks, and the routing mesh",
        || {
            sides.iter().try_for_each(|side| {
                side.is_reached(run, side.task)?;
                let server = SocketAddr::from((side.machine.address, WEB));
                run.lab.client().run(|| load::page(server)).map(drop)
            })
        },
    )?;
    report.check(
        "l2: the tasks reach each other, and no container changes their mode",
        || both(swarm, sides, |side| side.check_task(sides, gateway)),
    );
    report.step("the service is removed", || {
        swarm.manager.sh("docker service rm lan").map(drop)
    })
}

fn routed(run: &Run, swarm: &Swarm, sides: &[Side<'_>; 2]) -> Result<(), Aborted> {
    let (report, timeout) = (&run.report, run.timeout());
    report.step("l3, l3s: a container starts once the task has gone", || {
        both(swarm, sides, |side| {
            until("the container", timeout, || {
                side.machine.sh("docker start one")
            })
            .map(drop)
        })
    })?;
    report.check(
        "l3, l3s: it has no gateway, and reaches its neighbour",
        || both(swarm, sides, Side::check_container),
    );
    for side in sides {
        let (mode, to, via) = (side.mode, side.container, side.machine.address);
        report.check(&format!("{mode}: a client with a route reaches it"), || {
            let route = format!("route replace {to} via {via}");
            netns::run(run.lab.client().command("ip").args(route.split(' ')))?;
            side.is_reached(run, to)
        });
        report.check(&format!("{mode}: also if the host has no route"), || {
            // The lookup ends as if there were no default route.
            side.machine.sh(&format!("ip route add throw {to}"))?;
            let reached = side.is_reached(run, to);
            side.machine.sh(&format!("ip route del throw {to}"))?;
            reached
        });
    }
    Ok(())
}

/// Does the same on both machines at once.
fn both<'a>(
    swarm: &Swarm,
    sides: &[Side<'a>; 2],
    work: impl Fn(&Side<'a>) -> anyhow::Result<()> + Sync,
) -> anyhow::Result<()> {
    let done = swarm.both(|machine| {
        let side = sides.iter().find(|it| it.machine.name == machine.name);
        let side = side.context("an unknown machine")?;
        work(side).inspect_err(|_| side.explain())
    });
    done.map(drop)
}

impl Side<'_> {
    /// Creates the local networks, and the container `one` without starting it.
    fn create(&self, subnet: Ipv4Addr, gateway: Ipv4Addr, serve: &str) -> anyhow::Result<()> {
        let Self {
            task,
            flag,
            mode,
            container,
            ..
        } = self;
        let routed = Ipv4Addr::from(container.to_bits() & !0xff);
        let script = format!(
            "docker network create --config-only -o parent=eth0 -o ipvlan_flag={flag} \
                --subnet {subnet}/24 --gateway {gateway} --ip-range {task}/29 config
            docker network create -d ipvlan -o parent=eth0 -o ipvlan_mode={mode} \
                --subnet {routed}/24 --ipv6 --subnet fd00:18::/64 routed
            docker create --name one --hostname one --network routed --ip {container} --ip6 {IPV6} \
                {SCRIPTS} {serve}"
        );
        self.machine.sh(&script).map(drop)
    }

    /// Waits until the client gets the host name of the task or of `one` from its address.
    fn is_reached(&self, run: &Run, address: Ipv4Addr) -> anyhow::Result<()> {
        let name = if address == self.task {
            self.machine.name.as_str()
        } else {
            "one"
        };
        let reached = run.until(&format!("a page from {address}"), || {
            let server = SocketAddr::from((address, WEB));
            let page = run.lab.client().run(|| http::get(server, "/hostname"))?;
            ensure!(page.trim() == name, "the page is {page:?}");
            Ok(())
        });
        reached.inspect_err(|_| self.explain())
    }

    fn check_task(&self, sides: &[Side<'_>; 2], gateway: Ipv4Addr) -> anyhow::Result<()> {
        let other = sides.iter().find(|it| it.task != self.task);
        let other = other.context("no other machine")?;
        let script = format!(
            "docker start one 2>&1 | sed 's/.*\\(has containers with another ipvlan_mode\\).*/\\1/;q'
            task=$(docker ps -q --filter label=com.docker.swarm.service.name=lan)
            pid=$(docker inspect --format '{{{{.State.Pid}}}}' $task)
            {INTERFACE}
            nsenter -t $pid -n curl -fsS -m 20 http://{}:{WEB}/hostname",
            other.task
        );
        let expected = format!(
            "has containers with another ipvlan_mode\nmode l2 {}\ndefault via {gateway}\n{}",
            self.flag, other.machine.name
        );
        self.machine.prints(&script, &expected)
    }

    fn check_container(&self) -> anyhow::Result<()> {
        let shown = "{{with .NetworkSettings.Networks.routed}}{{.MacAddress}} {{.Gateway}}{{end}}";
        let script = format!(
            "set -- $(docker inspect --format '{{{{.State.Pid}}}} {shown}' one); pid=$1
            echo $#
            {INTERFACE}
            docker run --rm --network routed {SCRIPTS} /bin/sh -c \
                'for to in one {} \"[{IPV6}]\"; do wget -qO- \"http://$to:{WEB}/hostname\"; done'",
            self.container
        );
        let routes = "default dev eth0\ndefault dev eth0";
        let expected = format!("1\nmode {} bridge\n{routes}\none\none\none", self.mode);
        self.machine.prints(&script, &expected)
    }

    fn explain(&self) {
        let details = self.machine.sh(DETAILS);
        let details = details.unwrap_or_else(|error| format!("{error:#}"));
        note(&format!("{}:\n{details}", self.machine.name));
    }
}
