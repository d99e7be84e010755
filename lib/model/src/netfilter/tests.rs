use alloc::{format, string::ToString as _, vec};

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

/// A host with a public address on `eth0`, and a private network on `eth1`.
fn host() -> Topology {
    let route = |address: [u8; 4], prefix_len, interface: &str| Route {
        subnet: Subnet {
            address: address.into(),
            prefix_len,
        },
        interface: interface.into(),
    };
    Topology {
        addresses: vec![[203, 0, 113, 1].into(), [10, 1, 0, 1].into()],
        routes: vec![route([0; 4], 0, "eth0"), route([10, 1, 0, 0], 16, "eth1")],
    }
}

fn tcp(port: u16) -> Publication {
    Publication {
        protocol: Protocol::Tcp,
        port,
        translated_port: port,
    }
}

/// The rules of one table. Chains are declared as the rules name them.
fn table(name: &str, rules: &str) -> String {
    let rules: Vec<&str> = rules.lines().map(str::trim).collect();
    let chains = rules.iter().filter_map(|rule| rule.split(' ').nth(1));
    let chains: Vec<String> = chains.map(|chain| format!(":{chain} - [0:0]")).collect();
    format!(
        "*{name}\n{}\n{}\nCOMMIT\n",
        chains.join("\n"),
        rules.join("\n")
    )
}

fn of_iptables(iptables: String) -> Ruleset {
    Ruleset::parse(&Dump {
        iptables,
        ..Dump::default()
    })
}

fn filter(rules: &str) -> Ruleset {
    of_iptables(table("filter", rules))
}

/// `open`, or the admitted clients, with a `?` if a rule is lost.
fn shown(restriction: Option<Restriction>) -> String {
    let Some(found) = restriction else {
        return "open".into();
    };
    let admitted: Vec<String> = found.admitted.iter().map(IpNet::to_string).collect();
    admitted.join(",") + found.lost_rule.map_or("", |_| "?")
}

fn closure(ruleset: &Ruleset, port: Publication) -> String {
    shown(ruleset.closure(port, &host()))
}

#[test]
fn plain_rules_of_docker_user_become_lists_and_others_are_reported_as_lost() {
    for (rules, on_import, on_the_node) in [
        ("-j RETURN", "open", "open"),
        ("-p tcp -m tcp --dport 80 -j DROP", "open", "open"),
        ("-p udp -m udp --dport 5432 -j DROP", "open", "open"),
        ("-p tcp -m tcp --dport 5432 -j DROP", "", ""),
        ("! -s 192.0.2.0/24 -j DROP", "192.0.2.0/24", "open"),
        (
            "! -s 192.0.2.7/32 -i eth0 -j DROP",
            "10.1.0.0/16,192.0.2.7/32",
            "open",
        ),
        (
            "-m iprange ! --src-range 192.0.2.1-192.0.2.3 -p tcp -m multiport --dports 80,5000:6000 -j REJECT --reject-with tcp-reset",
            "192.0.2.1/32,192.0.2.2/31",
            "192.0.2.1/32,192.0.2.2/31",
        ),
        (
            "-m state --state RELATED,ESTABLISHED -j RETURN
             -s 192.0.2.7/32 -m comment --comment \"-j DROP isn't here\" -j ACCEPT
             -p tcp -m conntrack --ctorigdstport 5432 --ctdir ORIGINAL -j DROP",
            "192.0.2.7/32",
            "192.0.2.7/32",
        ),
        ("-i docker0 -p tcp --dport 5432 -j DROP", "open", "open"),
        ("-o eth0 -p tcp --dport 5432 -j DROP", "open", "open"),
        (
            "-p tcp --dport 5432 -m set ! --match-set office src -j DROP",
            "?",
            "?",
        ),
        (
            "-m mark --mark 0x1 -j RETURN\n-p tcp --dport 5432 -j DROP",
            "?",
            "?",
        ),
        ("-s 192.0.2.9/32 -j DROP", "0.0.0.0/0,::/0?", "open"),
        (
            "-p tcp --dport 5432 -m connlimit --connlimit-above 9 -j DROP",
            "0.0.0.0/0,::/0?",
            "open",
        ),
    ] {
        let lines = rules
            .lines()
            .map(|rule| format!("-A DOCKER-USER {}\n", rule.trim()));
        let ruleset = filter(&lines.collect::<String>());
        assert_eq!(
            shown(ruleset.docker_user(tcp(5432), &host())),
            on_import,
            "{rules}"
        );
        assert_eq!(closure(&ruleset, tcp(5432)), on_the_node, "{rules}");
    }
}

#[test]
fn a_rule_after_dnat_sees_the_containers_port() {
    let port = Publication {
        translated_port: 80,
        ..tcp(8080)
    };
    for (name, chain, number, expected) in [
        ("raw", "PREROUTING", 8080, ""),
        ("raw", "PREROUTING", 80, "open"),
        ("filter", "DOCKER-USER", 8080, "open"),
        ("filter", "DOCKER-USER", 80, ""),
        ("filter", "INPUT", 8080, "open"),
    ] {
        let rule = format!("-A {chain} -p tcp -m tcp --dport {number} -j DROP");
        assert_eq!(
            closure(&of_iptables(table(name, &rule)), port),
            expected,
            "{rule}"
        );
    }
}

#[test]
fn the_rules_of_tailscale_dockerd_ufw_and_fail2ban_close_no_port() {
    let raw = table(
        "raw",
        "-A PREROUTING -d 172.17.0.2/32 ! -i docker0 -p tcp -m tcp --dport 80 -j DROP
         -A PREROUTING -d 127.0.0.1/32 ! -i lo -p tcp -m tcp --dport 80 -j DROP",
    );
    let stock = "-A FORWARD -j ts-forward
         -A FORWARD -j DOCKER-USER
         -A FORWARD -j DOCKER
         -A FORWARD -j ufw-user-forward
         -A DOCKER ! -i docker0 -o docker0 -j DROP
         -A DOCKER-USER -j RETURN
         -A ufw-user-forward -p tcp -m tcp --dport 80 -j DROP
         -A ufw-user-input -p tcp -m tcp --dport 80 -j DROP
         -A ts-forward -i tailscale0 -j MARK --set-xmark 0x40000/0xff0000
         -A ts-forward -m mark --mark 0x40000/0xff0000 -j ACCEPT
         -A ts-forward -s 100.64.0.0/10 -o tailscale0 -j DROP
         -A ts-forward -o tailscale0 -j ACCEPT";
    let ruleset = of_iptables(raw + &table("filter", stock));
    assert_eq!(closure(&ruleset, tcp(80)), "open");
    assert!(!ruleset.has_bans() && !ruleset.has_docker_user_rules());
    assert!(ruleset.has_chain("ufw-user-input"));

    let ruleset = filter(
        "-A DOCKER-USER -p tcp -m multiport --dports 80,443 -j f2b-web
         -A f2b-web -s 192.0.2.9/32 -j REJECT --reject-with icmp-port-unreachable
         -A f2b-web -j RETURN",
    );
    assert_eq!(closure(&ruleset, tcp(80)), "open");
    assert!(ruleset.has_bans() && ruleset.has_docker_user_rules());
}

#[test]
fn ufw_docker_admits_private_clients_and_the_ports_that_ufw_routes() {
    let ruleset = filter(
        "-A DOCKER-USER -j ufw-user-forward
         -A DOCKER-USER -s 10.0.0.0/8 -j RETURN
         -A DOCKER-USER -d 172.16.0.0/12 -p tcp -m tcp --tcp-flags FIN,SYN,RST,ACK SYN -j ufw-docker-logging-deny
         -A DOCKER-USER -d 172.16.0.0/12 -p udp -m udp --dport 0:32767 -j ufw-docker-logging-deny
         -A DOCKER-USER -j RETURN
         -A ufw-docker-logging-deny -m limit --limit 3/min -j LOG --log-prefix \"[UFW DOCKER BLOCK] \"
         -A ufw-docker-logging-deny -j DROP
         -A ufw-user-forward -p tcp -m tcp --dport 443 -j ACCEPT
         -A ufw-user-forward -p udp -m udp --dport 443 -j ACCEPT",
    );
    let udp = |port| Publication {
        protocol: Protocol::Udp,
        ..tcp(port)
    };
    let on_import = |port| shown(ruleset.docker_user(port, &host()));
    assert_eq!([tcp(443), tcp(5432)].map(on_import), ["open", "10.0.0.0/8"]);
    assert_eq!(
        [tcp(443), tcp(5432), udp(443), udp(53)].map(|port| closure(&ruleset, port)),
        ["open", "open", "open", "10.0.0.0/8"]
    );
}

fn of_nftables(hook: &str, rules: &[Value]) -> Ruleset {
    let of_table = |kind: &str, mut object: Value| {
        object["family"] = "inet".into();
        object["table"] = "own".into();
        json!({kind: object})
    };
    let chain = json!({"name": "early", "hook": hook, "prio": -300});
    let set = json!({"name": "closed", "type": "inet_service", "elem": [{"range": [5000, 6000]}]});
    let rules = rules
        .iter()
        .map(|statements| json!({"chain": "early", "handle": 4, "expr": statements}));
    let laptop = json!({"elem": {"val": "192.0.2.7", "comment": "laptop"}});
    let admins = json!({"name": "admins", "type": "ipv4_addr", "elem": [laptop]});
    let sets = [set, admins].map(|set| of_table("set", set));
    let mut objects = [&[of_table("chain", chain)], &sets[..]].concat();
    objects.extend(rules.map(|rule| of_table("rule", rule)));

    let listing = json!({"nftables": objects}).to_string();
    let needed = needed_sets(&listing);
    assert_eq!(needed[0], ["inet", "own", "closed"]);
    assert_eq!(needed.len() == 2, listing.contains("@admins"));
    Ruleset::parse(&Dump {
        nftables: vec![listing],
        ..Dump::default()
    })
}

#[test]
fn a_rule_of_nftables_closes_the_port_that_it_names_on_the_way_to_containers() {
    let field = |protocol, field| json!({"payload": {"protocol": protocol, "field": field}});
    let test = |left, op, right| json!({"match": {"op": op, "left": left, "right": right}});
    let port = |op, right| test(field("tcp", "dport"), op, right);
    let source = |op, right| test(field("ip", "saddr"), op, right);
    let named = port("==", json!(5432));
    let drop = json!({"drop": null});
    let eth0 = test(json!({"meta": {"key": "iifname"}}), "==", json!("eth0"));
    let office = json!({"set": [{"prefix": {"addr": "192.0.2.0", "len": 24}}, "198.51.100.7"]});
    let map = json!({"set": [[22, {"accept": null}], [5432, drop]]});

    for (statements, expected) in [
        (json!([named, {"counter": {}}, drop]), ""),
        (json!([eth0, named, drop]), "10.1.0.0/16"),
        (json!([port("==", json!("@closed")), drop]), ""),
        (json!([port(">", json!(1024)), drop]), ""),
        (json!([port("<", json!(1024)), drop]), "open"),
        (
            json!([{"vmap": {"key": field("tcp", "dport"), "data": map}}]),
            "",
        ),
        (
            json!([named, source("!=", office), drop]),
            "192.0.2.0/24,198.51.100.7/32",
        ),
        (json!([named, source("!=", json!("@office")), drop]), "?"),
        (
            json!([named, source("!=", json!("@admins")), drop]),
            "192.0.2.7/32",
        ),
        (json!([named, source("==", json!("@banned")), drop]), "open"),
        (
            json!([
                named,
                test(field("ip", "daddr"), "==", json!("203.0.113.1")),
                drop
            ]),
            "10.1.0.0/16",
        ),
        (
            json!([named, {"limit": {"rate": 10, "inv": true}}, drop]),
            "open",
        ),
        (json!([eth0, drop]), "open"),
    ] {
        let rules = [statements];
        assert_eq!(
            closure(&of_nftables("prerouting", &rules), tcp(5432)),
            expected,
            "{rules:?}"
        );
        assert_eq!(closure(&of_nftables("input", &rules), tcp(5432)), "open");
    }
}

#[test]
fn a_drop_after_an_accepted_set_or_a_rate_limit_leaves_their_clients() {
    let payload = |protocol, field| json!({"payload": {"protocol": protocol, "field": field}});
    let test = |left, right| json!({"match": {"op": "==", "left": left, "right": right}});
    let named = test(payload("tcp", "dport"), json!(5432));
    for (condition, expected) in [
        (
            test(payload("ip", "saddr"), json!("@admins")),
            "192.0.2.7/32",
        ),
        (json!({"limit": {"rate": 100, "per": "second"}}), "open"),
    ] {
        let rules = [
            json!([named, condition, {"accept": null}]),
            json!([named, {"drop": null}]),
        ];
        assert_eq!(
            closure(&of_nftables("prerouting", &rules), tcp(5432)),
            expected
        );
    }

    let limited = filter(
        "-A DOCKER-USER -p tcp --dport 5432 -m limit --limit 100/sec --limit-burst 9 -j RETURN
         -A DOCKER-USER -p tcp --dport 5432 -j DROP",
    );
    assert_eq!(closure(&limited, tcp(5432)), "open");
    assert_eq!(shown(limited.docker_user(tcp(5432), &host())), "?");
}

proptest! {
    #[test]
    fn no_rule_makes_the_reader_panic_or_loop(
        words in prop::collection::vec(
            "-A|a|!|-s|-j|-g|-i|--dport|--comment|DROP|RETURN|1:|9:1|5432|::/0|1.2.3.4-::1|\"|\n-A a ",
            0..24,
        ),
    ) {
        let ruleset = filter(&format!("-A DOCKER-USER -j a\n-A a {}", words.join(" ")));
        let admitted = ruleset.docker_user(tcp(5432), &host()).map_or_default(|found| found.admitted);
        prop_assert_eq!(IpNet::aggregate(&admitted), admitted);
    }
}
