//! The hook and the configuration of keepalived in `docs/network/ingress-address.md`.

use std::{fs, net::IpAddr};

use swarm_testkit::lab::{Host, Lab, Plan, ipv6_of, write_script};
use swarm_tests_netns::{PUBLISHED, Swarm, until_page};

use super::{WORKERS, set_address};
use crate::background::Background;

const FLOATING: [&str; 2] = ["203.0.113.9", "2001:db8:f::9"];

/// The manual's block of code with this beginning.
fn snippet(start: &str) -> &'static str {
    let page = include_str!("../../../../../docs/network/ingress-address.md");
    page[page.find(start).unwrap()..]
        .split("```")
        .next()
        .unwrap()
}

fn start_keepalived(lab: &Lab, host: &Host) -> Background {
    let directory = lab.directory().join("keepalived").join(host.name());
    let command = host.agent_command(&["check-mesh"]);
    let words = [command.get_program()]
        .into_iter()
        .chain(command.get_args());
    let words: Vec<_> = words.map(|it| format!("'{}'", it.display())).collect();
    write_script(
        &directory,
        "check",
        &format!("#!/bin/sh\nexec {}\n", words.join(" ")),
    )
    .unwrap();
    let check = directory.join("check").display().to_string();
    let script = snippet("vrrp_script").replace("/usr/bin/swarm-agent check-mesh", &check);
    let address = lab.free_ip();
    let configuration = format!(
        "{script}
        vrrp_instance public {{
            state BACKUP
            nopreempt
            interface eth0
            virtual_router_id 7
            priority 150
            virtual_ipaddress {{
                {address}
            }}
            track_script {{
                mesh
            }}
        }}\n"
    );
    fs::write(directory.join("use-file"), configuration).unwrap();
    let mut keepalived = host.netns().command("keepalived");
    keepalived.args(["--dont-fork", "--log-console", "--no-syslog", "--vrrp"]);
    for option in ["use-file", "pid", "vrrp_pid"] {
        keepalived
            .arg(format!("--{option}"))
            .arg(directory.join(option));
    }
    Background::start(&mut keepalived, directory.join("keepalived.log"))
}

#[test]
fn keepalived_takes_its_address_from_a_host_without_an_agent_also_with_nopreempt() {
    let mut swarm = Swarm::up(2).unwrap();
    swarm
        .start("web", 1, &format!("--publish={PUBLISHED}:80"))
        .unwrap();
    let (address, client) = (swarm.lab.free_ip(), swarm.lab.client());
    let _master = start_keepalived(&swarm.lab, swarm.lab.host(2));
    until_page(&client, (address, PUBLISHED)).unwrap();
    let _backup = start_keepalived(&swarm.lab, swarm.lab.host(1));
    assert_eq!(swarm.holder(address, 0).unwrap(), 2);
    swarm.lab.host_mut(2).end_agent().unwrap();
    assert_eq!(swarm.holder(address, 2).unwrap(), 1);
    until_page(&client, (address, PUBLISHED)).unwrap();
}

/// Installs the hook with a mock of `hcloud`, which sets the client's routes. Returns its option.
fn install_hook(lab: &Lab, host: &Host) -> String {
    let (directory, client) = (
        lab.directory().join("hooks").join(host.name()),
        lab.client(),
    );
    let (own, name, [v4, v6]) = (directory.display(), host.name(), FLOATING);
    let route = format!("nsenter --net={} ip route replace", client.path().display());
    let hcloud = format!(
        r#"#!/bin/sh
        case "$HCLOUD_TOKEN $*" in
            "secret floating-ip assign shop4 {name}") {route} {v4} via {} ;;
            "secret floating-ip assign shop6 {name}") {route} {v6} via {} ;;
            *) exit 1 ;;
        esac"#,
        host.ip(),
        ipv6_of(host.ip())
    );
    let hook = snippet("#!/bin/sh").replace("/etc/", &format!("{own}/"));
    for (file, text) in [
        (
            "hook",
            hook.replacen('\n', &format!("\nPATH={own}:$PATH\n"), 1),
        ),
        ("hcloud", hcloud),
        ("hcloud-token", "secret\n".to_owned()),
        ("hostname", format!("#!/bin/sh\necho {name}\n")),
    ] {
        write_script(&directory, file, &text).unwrap();
    }
    format!("--ingress-address-hook={own}/hook")
}

#[test]
fn the_hook_for_a_cloud_moves_the_floating_ip_of_each_family() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    lab.add_ipv6().unwrap();
    for number in [1, 2] {
        let option = install_hook(&lab, lab.host(number));
        lab.host_mut(number).add_option(&option);
    }
    let swarm = Swarm::with_defaults(lab, 1).unwrap();
    swarm
        .start("web", 1, &format!("--publish={PUBLISHED}:80"))
        .unwrap();
    let servers = FLOATING.map(|it| set_address(&swarm, it.parse::<IpAddr>().unwrap(), WORKERS));
    let until_served = || servers.map(|it| until_page(&swarm.lab.client(), it).unwrap());
    until_served();
    swarm.run("swarm update --ingress-constraint=none").unwrap();
    swarm.lab.set_connected(2, false).unwrap();
    until_served();
}
