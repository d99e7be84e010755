//! The preflight checks of `swarm-agent check`. Every warning and failure says what to do.

use alloc::{
    format,
    string::{String, ToString as _},
    vec::Vec,
};

use swarm_model::{
    host_routes::is_aggregate,
    types::{HeldPort, MIN_UNDERLAY_MTU, Protocol, Subnet},
};

use crate::{
    datapath::HostRules,
    host_firewall::{self, Firewall},
};

/// The advice for a kernel without BTF.
pub const KERNEL_WITH_BTF: &str = "boot a kernel with CONFIG_DEBUG_INFO_BTF=y: Raspberry Pi OS has none, so on a Pi install Ubuntu, or Debian with linux-image-arm64";

/// The result of a trial load of the programs.
#[derive(Clone, Debug)]
pub enum Kernel {
    /// The release of a kernel that takes them.
    Tested(String),
    /// The warning about an older one that takes them.
    Untested(String),
    /// A kernel that does not take them.
    Refused {
        reason: String,
        advice: &'static str,
    },
}

/// How much a finding matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Nothing has to be done.
    Ok,
    /// The node works, but something will be missing or slow.
    Warning,
    /// The host cannot be a node.
    Failure,
}

/// One row of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// What was checked.
    pub subject: &'static str,
    /// How much it matters.
    pub verdict: Verdict,
    /// What was found.
    pub found: String,
    /// What to do; empty if there is nothing.
    pub advice: String,
}

/// The row about the host's firewalls.
pub fn of_firewall(firewall: &Firewall) -> Finding {
    let (verdict, found, advice) = match firewall.bypassed() {
        Some(found) => (Verdict::Warning, found, host_firewall::ADVICE),
        None => (
            Verdict::Ok,
            "found no ban list, ufw, firewalld or rule in DOCKER-USER".into(),
            "",
        ),
    };
    Finding {
        subject: "firewall",
        verdict,
        found,
        advice: advice.into(),
    }
}

/// A network interface that carries the host's own traffic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interface {
    /// Its name.
    pub name: String,
    /// Its MTU.
    pub mtu: u32,
    /// Whether the NIC joins received segments by itself (LRO).
    pub large_receive_offload: bool,
    /// Whether its receive-side scaling (RSS) hashes only the addresses of UDP.
    pub ignores_udp_ports: bool,
    /// Whether its driver is known to forward faster with XDP.
    pub gains_by_xdp: bool,
}

/// What the agent has found out about its host.
#[derive(Clone, Debug)]
pub struct Host {
    pub kernel: Kernel,
    /// Whether the kernel describes its own types.
    pub btf: bool,
    /// Whether cgroup v2 is mounted, alone or beside v1.
    pub cgroup2: bool,
    /// The cgroup controllers that containers can use.
    pub controllers: Vec<String>,
    /// containerd's version, or why it does not respond.
    pub containerd: Result<String, String>,
    /// The ports that a node needs, the data path's first, and whether something else has each.
    pub ports: Vec<(HeldPort, bool)>,
    /// The interface towards the other nodes, if that is known.
    pub underlay: Option<Interface>,
    /// All interfaces, except those of containers.
    pub interfaces: Vec<Interface>,
    /// Where the host's routes lead, with their interfaces.
    pub routes: Vec<(Subnet, String)>,
    /// The subnets that the swarm's networks have, or that its ingress network will have.
    pub subnets: Vec<Subnet>,
    /// Whether the kernel's clock is disciplined, as by NTP.
    pub clock_synchronised: bool,
    /// Whether Docker's daemon runs.
    pub dockerd: bool,
    /// Whether `--ingress-hook` asks for XDP.
    pub uses_xdp: bool,
    /// The rules of its owner that the programs may bypass.
    pub rules: HostRules,
}

/// The findings, in the order of the table.
pub fn findings(host: &Host) -> Vec<Finding> {
    type Check = fn(&Host) -> Outcome;
    const CHECKS: [(&str, Check); 13] = [
        ("kernel", kernel),
        ("BTF", btf),
        ("cgroups", cgroups),
        ("containerd", containerd),
        ("ports", ports),
        ("MTU", mtu),
        ("LRO", large_receive_offload),
        ("RSS", receive_side_scaling),
        ("subnets", subnets),
        ("host rules", host_rules),
        ("clock", clock),
        ("dockerd", dockerd),
        ("XDP", xdp),
    ];
    let finding = |(subject, check): (&'static str, Check)| {
        let (verdict, found, advice) = check(host);
        Finding {
            subject,
            verdict,
            found,
            advice,
        }
    };
    CHECKS.map(finding).into()
}

/// The verdict, what was found, and the advice.
type Outcome = (Verdict, String, String);

fn ok(found: impl Into<String>) -> Outcome {
    (Verdict::Ok, found.into(), String::new())
}

fn outcome(verdict: Verdict, found: impl Into<String>, advice: impl Into<String>) -> Outcome {
    (verdict, found.into(), advice.into())
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

fn kernel(host: &Host) -> Outcome {
    match &host.kernel {
        Kernel::Tested(release) => ok(format!("{release} loads the eBPF programs")),
        Kernel::Untested(warning) => {
            let advice =
                "it loads the eBPF programs; run `swarm-manager network test` after the join";
            outcome(Verdict::Warning, warning, advice)
        }
        Kernel::Refused { reason, advice } => outcome(Verdict::Failure, reason, *advice),
    }
}

fn btf(host: &Host) -> Outcome {
    if host.btf {
        return ok("/sys/kernel/btf/vmlinux");
    }
    outcome(Verdict::Failure, "the kernel has no BTF", KERNEL_WITH_BTF)
}

fn cgroups(host: &Host) -> Outcome {
    let lacks = |name: &&str| !host.controllers.iter().any(|found| found == name);
    let missing = ["cpu", "memory", "pids"].into_iter().filter(lacks);
    let missing: Vec<&str> = missing.collect();
    if !host.cgroup2 {
        let found = "cgroup v2 is not mounted: localhost:PORT does not reach services";
        let advice = "boot with systemd.unified_cgroup_hierarchy=1";
        return outcome(Verdict::Warning, found, advice);
    }
    if missing.is_empty() {
        return ok("v2 is mounted; controllers cpu, memory, pids");
    }
    let found = format!("no controller for {}: no such limits", missing.join(", "));
    let advice = format!("boot with cgroup_enable={}", missing.join(","));
    outcome(Verdict::Warning, found, advice)
}

fn containerd(host: &Host) -> Outcome {
    const OLDEST: (u32, u32) = (1, 6);
    let version = match &host.containerd {
        Ok(version) => version,
        Err(problem) => {
            let advice = "install and start containerd, or name its socket with --containerd";
            return outcome(Verdict::Failure, problem, advice);
        }
    };
    let mut numbers = version.trim_start_matches('v').split('.').map(str::parse);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) if (major, minor) < OLDEST => {
            outcome(Verdict::Failure, version, "install containerd 1.6 or later")
        }
        _ => ok(version),
    }
}

fn ports(host: &Host) -> Outcome {
    let taken = host.ports.iter().filter(|(_, is_taken)| *is_taken);
    let taken: Vec<HeldPort> = taken.map(|(port, _)| *port).collect();
    if taken.is_empty() {
        let all = list(host.ports.iter().map(|(port, _)| port.to_string()));
        return ok(format!("no conflict on {all}"));
    }
    let option = |protocol, option| {
        taken
            .iter()
            .any(|port| port.protocol == protocol)
            .then_some(option)
    };
    let options = option(Protocol::Udp, "--data-path-port or --tunnel-port").into_iter();
    let options: Vec<&str> = options
        .chain(option(Protocol::Tcp, "--listen-addr"))
        .collect();
    let advice = format!(
        "stop what `ss -tulpn` shows there, or give `swarm init` another {}",
        options.join(" and ")
    );
    // Only managers and tunnels need the other ports.
    let verdict = match host.ports.first() {
        Some((_, true)) => Verdict::Failure,
        Some((_, false)) | None => Verdict::Warning,
    };
    let taken = list(taken.iter().map(HeldPort::to_string));
    outcome(verdict, format!("in use: {taken}"), advice)
}

fn mtu(host: &Host) -> Outcome {
    let Some(Interface { name, mtu, .. }) = &host.underlay else {
        let advice = "give `swarm init` and `swarm join` an --advertise-addr";
        return outcome(Verdict::Warning, "no default route", advice);
    };
    let found = format!("{mtu} on {name}");
    if *mtu >= MIN_UNDERLAY_MTU {
        return ok(found);
    }
    let advice = format!("raise it to {MIN_UNDERLAY_MTU} or more, or use another --data-path-addr");
    outcome(Verdict::Failure, found, advice)
}

fn large_receive_offload(host: &Host) -> Outcome {
    let on = || host.interfaces.iter().filter(|it| it.large_receive_offload);
    if on().next().is_none() {
        return ok("off");
    }
    let names = list(on().map(|it| it.name.clone()));
    let advice =
        "the agent turns it off while its programs are attached, which may restart the NIC";
    outcome(Verdict::Ok, format!("on for {names}"), advice)
}

/// The agent does not change the hash itself, because the fragments of a datagram are then reordered.
fn receive_side_scaling(host: &Host) -> Outcome {
    let Some(nic) = host.underlay.as_ref().filter(|nic| nic.ignores_udp_ports) else {
        return ok("no NIC to the other nodes is known to ignore UDP ports");
    };
    let name = &nic.name;
    outcome(
        Verdict::Ok,
        format!("{name} puts all traffic of a node on one CPU"),
        format!("run `ethtool -N {name} rx-flow-hash udp4 sdfn` to spread it by UDP ports"),
    )
}

fn subnets(host: &Host) -> Outcome {
    let routes = host.routes.iter();
    let overlaps = routes.filter_map(|(route, interface)| {
        let ours = host.subnets.iter().find(|ours| ours.overlaps(*route))?;
        (!is_aggregate(*route)).then(|| format!("{route} on {interface} overlaps {ours}"))
    });
    let overlaps = list(overlaps);
    if overlaps.is_empty() {
        return ok("no route of the host overlaps the swarm's");
    }
    let advice = "tasks may not reach hosts there: choose others with `swarm init --default-addr-pool` or `network create --subnet`";
    outcome(Verdict::Warning, overlaps, advice)
}

fn host_rules(host: &Host) -> Outcome {
    let (found, advice): (Vec<_>, Vec<_>) = host.rules.bypassed().into_iter().unzip();
    if found.is_empty() {
        return ok("routes, ip rules and IPsec policies apply to containers; netfilter does not");
    }
    outcome(Verdict::Warning, found.join("; "), advice.join("; "))
}

fn clock(host: &Host) -> Outcome {
    if host.clock_synchronised {
        return ok("synchronised");
    }
    let advice = "run systemd-timesyncd or chrony: with a wrong clock, certificates are refused";
    outcome(Verdict::Warning, "not synchronised", advice)
}

fn dockerd(host: &Host) -> Outcome {
    if !host.dockerd {
        return ok("not running");
    }
    let advice =
        "both can run; set DOCKER_HOST to the agent's socket to use `docker` with this swarm";
    outcome(Verdict::Ok, "running", advice)
}

fn xdp(host: &Host) -> Outcome {
    let fast = host.interfaces.iter().filter(|it| it.gains_by_xdp);
    let fast = list(fast.map(|it| it.name.clone()));
    match (fast.is_empty(), host.uses_xdp) {
        (true, _) => ok("no NIC driver here is known to benefit from it"),
        (false, true) => ok(format!("used on {fast}")),
        (false, false) => outcome(
            Verdict::Ok,
            format!("would forward published ports faster on {fast}"),
            "set SWARM_INGRESS_HOOK=auto; attaching may restart the NIC",
        ),
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::{Verdict::*, *};

    fn port(port: u16, protocol: Protocol) -> (HeldPort, bool) {
        (HeldPort { port, protocol }, false)
    }

    fn fit() -> Host {
        let eth0 = Interface {
            name: "eth0".into(),
            mtu: 1500,
            ..Interface::default()
        };
        let route = |text: &str| (text.parse().unwrap(), "eth0".into());
        Host {
            kernel: Kernel::Tested("6.12.0".into()),
            btf: true,
            cgroup2: true,
            controllers: vec!["cpu".into(), "memory".into(), "pids".into()],
            containerd: Result::Ok("v2.1.0".into()),
            ports: vec![port(4789, Protocol::Udp), port(2377, Protocol::Tcp)],
            underlay: Some(eth0.clone()),
            interfaces: vec![eth0],
            routes: vec![route("0.0.0.0/1"), route("192.0.2.0/24")],
            subnets: vec!["10.0.0.0/8".parse().unwrap()],
            clock_synchronised: true,
            dockerd: false,
            uses_xdp: false,
            rules: HostRules::default(),
        }
    }

    #[test]
    fn a_fit_host_gets_no_advice() {
        for finding in findings(&fit()) {
            assert_eq!((finding.verdict, finding.advice.as_str()), (Ok, ""));
        }
    }

    #[test]
    fn each_fault_is_one_finding_that_says_what_to_do() {
        type Case = (fn(&mut Host), &'static str, Verdict, &'static str);
        #[rustfmt::skip]
        let cases: [Case; 18] = [
            (|h| h.kernel = Kernel::Refused { reason: "5.10".into(), advice: "6.1" }, "kernel", Failure, "6.1"),
            (|h| h.kernel = Kernel::Untested("5.14".into()), "kernel", Warning, "network test"),
            (|h| h.btf = false, "BTF", Failure, "CONFIG_DEBUG_INFO_BTF"),
            (|h| h.cgroup2 = false, "cgroups", Warning, "unified_cgroup"),
            (|h| drop(h.controllers.remove(1)), "cgroups", Warning, "cgroup_enable=memory"),
            (|h| h.containerd = Err("refused".into()), "containerd", Failure, "--containerd"),
            (|h| h.containerd = Result::Ok("1.4.13~ds1".into()), "containerd", Failure, "1.6"),
            (|h| h.ports[0].1 = true, "ports", Failure, "--data-path-port"),
            (|h| h.ports[1].1 = true, "ports", Warning, "another --listen-addr"),
            (|h| h.underlay = None, "MTU", Warning, "--advertise-addr"),
            (|h| h.underlay.as_mut().unwrap().mtu = 600, "MTU", Failure, "682"),
            (|h| h.interfaces[0].large_receive_offload = true, "LRO", Ok, "turns it off"),
            (|h| h.underlay.as_mut().unwrap().ignores_udp_ports = true, "RSS", Ok, "ethtool -N eth0 rx-flow-hash"),
            (|h| h.routes[1].0 = "10.1.0.0/16".parse().unwrap(), "subnets", Warning, "addr-pool"),
            (|h| h.rules.cannot_forward_ipv6 = true, "host rules", Warning, "forwarding=1"),
            (|h| h.clock_synchronised = false, "clock", Warning, "chrony"),
            (|h| h.dockerd = true, "dockerd", Ok, "DOCKER_HOST"),
            (|h| h.interfaces[0].gains_by_xdp = true, "XDP", Ok, "SWARM_INGRESS_HOOK=auto"),
        ];
        for (fault, subject, verdict, advice) in cases {
            let mut host = fit();
            fault(&mut host);
            let mut found = findings(&host);
            found.retain(|finding| !finding.advice.is_empty());
            let seen: Vec<_> = found.iter().map(|it| (it.subject, it.verdict)).collect();
            assert_eq!(seen, [(subject, verdict)]);
            assert!(found[0].advice.contains(advice), "{found:?}");
        }
    }
}
