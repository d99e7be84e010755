use std::collections::BTreeSet;

use serde_json::{Value, json};
use swarm_api::swarm::service::Service;
use swarm_api::traffic::PolicyTraffic;
use swarm_api::traffic::matrix::Edge;

use super::evidence::Evidence;
use super::rules::{Observed, Suggestions};

/// Connections, bytes sent and received, resets, and drops.
type Counts = [u64; 5];

const USED: Counts = [1, 10, 10, 0, 0];
const OPENED: Counts = [1, 0, 0, 1, 0];
const REFUSED: Counts = [0, 0, 0, 1, 0];
const AUDIT: (&str, &str) = ("swarm.policy.mode", "audit");

/// Names without a kind are those of services.
fn edge(from: &str, to: &str, ports: &str, counts: Counts) -> Edge {
    let key = |name: &str| match name {
        _ if name == "outside" || name.contains(':') => name.to_owned(),
        _ => format!("service:{name}"),
    };
    let (port, protocol) = ports.split_once('/').unwrap_or(("0", ports));
    let [connections, sent_bytes, received_bytes, resets, dropped] = counts;
    Edge {
        source: key(from),
        destination: key(to),
        protocol: protocol.to_owned(),
        port: port.parse().unwrap_or_default(),
        is_other_ports: port == "other",
        connections,
        sent_bytes,
        received_bytes,
        resets,
        dropped,
        ..Edge::default()
    }
}

fn audited(from: &str, to: &str, port: u16) -> PolicyTraffic {
    PolicyTraffic {
        source: from.to_owned(),
        destination: to.to_owned(),
        is_egress: to.contains(['.', ':']),
        protocol: "tcp".to_owned(),
        port,
        verdict: "audited".to_owned(),
        ..PolicyTraffic::default()
    }
}

/// The commands and notes for `db`, which has these labels. It shares a network with `web`,
/// `blog_web` and `any`, and none with `mail`, which publishes port 25 as 2525. `web` publishes 81 as 8081.
fn suggest(
    labels: &[(&str, &str)],
    edges: &[Edge],
    verdicts: &[PolicyTraffic],
) -> (Vec<String>, Vec<String>) {
    let service = |name: &str, network: &str, labels: Value, ports: Value| -> Service {
        let template = json!({"Networks": [{"Target": network}]});
        let spec = json!({"Name": name, "Labels": labels, "TaskTemplate": template});
        serde_json::from_value(json!({"Spec": spec, "Endpoint": {"Ports": ports}})).unwrap()
    };
    let smtp = json!([{"Protocol": "tcp", "TargetPort": 25, "PublishedPort": 2525}]);
    let mut services = vec![
        service("db", "app", labels.iter().copied().collect(), json!([])),
        service(
            "web",
            "app",
            json!({}),
            json!([{"Protocol": "tcp", "TargetPort": 81, "PublishedPort": 8081}]),
        ),
        service("any", "app", json!({}), json!([])),
        service("mail", "other", json!({}), smtp),
    ];
    services.push(service("blog_web", "app", json!({}), json!([])));
    let nodes = ["10.0.0.11".parse().unwrap()];
    let observed = Observed {
        edges,
        verdicts,
        nodes: &nodes,
    };
    let found = Suggestions::new(&services, &BTreeSet::from(["db".to_owned()]), observed);
    let label = |command: String| {
        let rest = command.strip_prefix("swarm-manager service update --label-add 'swarm.policy.");
        let label = rest.unwrap().strip_suffix("' db");
        label.unwrap().to_owned()
    };
    (found.commands().map(label).collect(), found.notes())
}

#[test]
fn only_data_shows_that_a_port_was_used() {
    use Evidence::{Failed, Unclear, Used};
    for (what, ports, counts, evidence) in [
        ("request and reply", "1/tcp", [1, 9, 9, 1, 0], Used),
        ("a stream of logs", "1/tcp", [1, 9, 0, 0, 0], Used),
        ("one from before the window", "1/tcp", [0, 9, 0, 0, 0], Used),
        ("a scan of an open port", "1/tcp", OPENED, Unclear),
        ("one that gets a banner", "1/tcp", [1, 0, 9, 1, 0], Unclear),
        ("a closed port", "1/tcp", REFUSED, Failed),
        ("no reply to the SYN", "1/tcp", [0; 5], Failed),
        ("data without a handshake", "1/tcp", [0, 9, 0, 1, 0], Failed),
        ("a dropped SYN", "1/tcp", [0, 0, 0, 0, 1], Failed),
        ("query and reply", "1/udp", USED, Used),
        ("no reply", "1/udp", [1, 9, 0, 0, 0], Unclear),
        ("port unreachable", "1/udp", [1, 9, 0, 1, 0], Failed),
        ("dropped on another node", "1/udp", [1, 9, 0, 0, 1], Failed),
    ] {
        let found = Evidence::of(&edge("web", "db", ports, counts));
        assert_eq!(found, evidence, "{what}");
    }
}

#[test]
fn used_ports_get_rules_without_an_audit() {
    let edges = [
        edge("web", "db", "5432/tcp", USED),
        edge("web", "db", "5433/tcp", REFUSED),
        edge("web", "db", "8125/udp", [1, 9, 0, 0, 0]),
        edge("any", "db", "icmp", USED),
        edge("outside", "db", "80/tcp", USED),
        edge("container:tool@one", "db", "5432/tcp", USED),
        edge("node:one", "db", "9100/tcp", USED),
        edge("removed", "db", "5432/tcp", USED),
        edge("db", "db", "7000/tcp", USED),
        edge("db", "web", "80/tcp", USED),
        edge("db", "mail", "25/tcp", USED),
        edge("db", "node:one", "22/tcp", USED),
        edge("db", "outside", "443/tcp", USED),
    ];
    let (labels, notes) = suggest(&[], &edges, &[]);
    let expected = [
        "allow.suggested=outside:80/tcp,service=any:icmp,web:5432/tcp",
        "egress.suggested=nodes:22/tcp,nodes:2525/tcp,outside:443/tcp",
    ];
    assert_eq!(labels, expected);
    let expected = [
        "web to db on 5433/tcp: left out, because it was only refused, dropped or unanswered.",
        "web to db on 8125/udp: left out, because no data was exchanged.",
        "container:tool@one to db on 5432/tcp: left out, because only a rule by address can admit it.",
        "Without swarm.policy.mode=audit, a service's rules at once forbid all else, also what happens less than once an hour.",
    ];
    assert_eq!(notes, expected);
}

#[test]
fn egress_rules_keep_the_published_port_of_a_server_on_the_same_network() {
    let edges = [
        edge("db", "web", "81/tcp", USED),
        edge("db", "outside", "443/tcp", USED),
    ];
    let labels = |own, edges, verdicts| suggest(own, edges, verdicts).0.concat();
    let both = "egress.suggested=nodes:8081/tcp,outside:443/tcp";
    assert_eq!(labels(&[], &edges, &[]), both);
    assert_eq!(labels(&[], &edges[..1], &[]), "");

    assert_eq!(
        labels(&[AUDIT], &edges, &[]),
        "egress.suggested=outside:443/tcp"
    );
    let counted = [audited("db", "10.0.0.11", 8081)];
    let by_address = both.replace("nodes", "10.0.0.11");
    assert_eq!(labels(&[AUDIT], &edges, &counted), by_address);
}

#[test]
fn a_scan_gets_no_rule_even_under_an_audit() {
    let known = [
        edge("web", "db", "5432/tcp", USED),
        edge("web", "db", "22/tcp", OPENED),
    ];
    let closed = ["1/tcp", "2/tcp", "3/tcp"].map(|it| edge("web", "db", it, REFUSED));
    let folded = [edge("web", "db", "other/tcp", REFUSED)];
    // The last scan is older than the matrix.
    for (scan, ports) in [(&closed[..], 1..4), (&folded[..], 1..4), (&[][..], 1..17)] {
        let ports = ports.chain([22, 5432]);
        let verdicts: Vec<_> = ports.map(|port| audited("web", "db", port)).collect();
        let (labels, notes) = suggest(&[AUDIT], &[&known[..], scan].concat(), &verdicts);
        assert_eq!(labels, ["allow.suggested=web:5432/tcp"]);
        let note =
            "web to db: this looks like a port scan; only ports that carried data are suggested.";
        assert_eq!(notes, [note]);
    }
}

#[test]
fn an_audit_adds_addresses_and_what_the_matrix_has_forgotten() {
    let edges = [
        edge("db", "outside", "443/tcp", USED),
        edge("db", "node:one", "22/tcp", USED),
        edge("web", "db", "81/tcp", REFUSED),
    ];
    let verdicts = [
        audited("db", "192.0.2.7", 443),
        audited("db", "2001:db8::7", 443),
        audited("db", "10.0.0.11", 22),
        audited("web", "db", 80),
        audited("web", "db", 81),
        audited("", "db", 80),
    ];
    let (labels, notes) = suggest(&[AUDIT], &edges, &verdicts);
    let expected = [
        "allow.suggested=web:80/tcp",
        "egress.suggested=10.0.0.11:22/tcp,192.0.2.7:443/tcp,[2001:db8::7]:443/tcp",
    ];
    assert_eq!(labels, expected);
    let expected = [
        "web to db on 81/tcp: left out, because it was only refused, dropped or unanswered.",
        "web to db on 80/tcp: suggested because an audit counted it; no data was seen.",
    ];
    assert_eq!(notes, expected);
}

#[test]
fn what_the_rules_have_settled_is_not_suggested_again() {
    let edges = [
        edge("web", "db", "80/tcp", USED),
        edge("any", "db", "80/tcp", USED),
        edge("db", "outside", "443/tcp", USED),
    ];
    let allow = ("swarm.policy.allow.suggested", "web:80/tcp");
    let egress = ("swarm.policy.egress", "192.0.2.7:443");
    let (labels, _) = suggest(&[allow, egress, AUDIT], &edges, &[]);
    assert_eq!(labels, ["allow.suggested=service=any:80/tcp,web:80/tcp"]);
    // `any` has connected before the rules were enforced.
    assert_eq!(suggest(&[allow, egress], &edges, &[]), (vec![], vec![]));
}

#[test]
fn the_labels_of_a_stack_belong_into_its_file() {
    let edges = [edge("web", "db", "5432/tcp", USED)];
    let is_told = |labels: &[(&str, &str)]| {
        let (_, notes) = suggest(labels, &edges, &[]);
        notes.iter().any(|it| it.contains("the stack's file"))
    };
    assert!(is_told(&[("com.docker.stack.namespace", "shop")]));
    assert!(!is_told(&[]));
}

#[test]
fn a_name_that_would_admit_a_second_service_is_left_out() {
    let edges = [edge("web", "db", "5432/tcp", USED)];
    let (commands, notes) = suggest(&[("com.docker.stack.namespace", "blog")], &edges, &[]);
    assert_eq!(commands, [""; 0]);
    assert!(notes[0].contains("also selects a service"), "{notes:?}");
}

#[test]
fn an_audited_address_with_a_dns_name_gets_a_rule_for_that_name() {
    let named = |address| PolicyTraffic {
        names: vec!["api.example.com".to_owned()],
        ..audited("db", address, 443)
    };
    let verdicts = [
        named("192.0.2.1"),
        named("2001:db8::1"),
        audited("db", "192.0.2.9", 443),
    ];
    let edges = [edge("db", "outside", "443/tcp", USED)];
    let (commands, _) = suggest(&[("swarm.policy.mode", "audit")], &edges, &verdicts);
    assert_eq!(
        commands,
        ["egress.suggested=192.0.2.9:443/tcp,api.example.com:443/tcp"]
    );
}
