//! Values that restrict a service take effect, or are refused.

use super::*;

/// The suffixes of the allow lists that a service gets.
fn restricted(fields: &str) -> Vec<String> {
    let spec = requested(fields);
    let labels = spec["Labels"].as_object().unwrap();
    let lists = labels.iter().filter(|(_, value)| *value == "127.0.0.1,::1");
    let suffixes = lists.filter_map(|(name, _)| name.strip_prefix("swarm.traffic.allow."));
    suffixes.map(str::to_owned).collect()
}

#[test]
fn only_a_loopback_port_gets_an_allow_list() {
    for (ports, expected) in [
        ("'127.0.0.1:5432:5432', '80:80'", &["5432/tcp"][..]),
        ("'127.0.0.53:53:53/udp', '53:53'", &["53/udp"]),
        ("'127.0.0.1:81-82:81-82'", &["81/tcp", "82/tcp"]),
        ("'127.0.0.1:81:80', '[::1]:81:80'", &["81/tcp"]),
        (
            "{target: 80, published: 81, host_ip: '::1', mode: host}",
            &["81/tcp"],
        ),
        ("'0.0.0.0:81:80', '[::]:81:80'", &[]),
        ("'127.0.0.1:81:80', '[::]:81:80'", &[]),
    ] {
        assert_eq!(
            restricted(&format!("ports: [{ports}]")),
            expected,
            "{ports}"
        );
    }

    let by_hand = "deploy: {labels: [swarm.traffic.allow.81=127.0.0.1]}";
    let both = format!("ports: ['127.0.0.1:81:80']\n{by_hand}");
    assert_eq!(restricted(&both), ["81/tcp"]);
}

#[test]
fn a_service_without_a_network_gets_none_and_makes_none() {
    let (plan, notes) = planned(&web("network_mode: none")).unwrap();
    let networks = &plan.services[0].spec.task_template.networks;
    assert_eq!(json!(networks), json!([{"Target": "none"}]));
    assert!(plan.networks.is_empty() && notes.is_empty());
}

#[test]
fn no_new_privileges_is_read_in_each_spelling() {
    for (options, expected) in [
        ("no-new-privileges", json!(true)),
        ("'no-new-privileges:true'", json!(true)),
        ("no-new-privileges=true, seccomp=unconfined", json!(true)),
        ("no-new-privileges, no-new-privileges=false", json!(null)),
    ] {
        let spec = container(&format!("security_opt: [{options}]"));
        assert_eq!(spec["Privileges"]["NoNewPrivileges"], expected, "{options}");
    }
}

#[test]
fn an_empty_entrypoint_removes_the_images() {
    for empty in ["''", "[]", "['']"] {
        let spec = container(&format!("entrypoint: {empty}"));
        assert_eq!(spec["Command"], json!([""]), "{empty}");
    }
    assert_eq!(container("entrypoint: null")["Command"], json!(null));
}

#[test]
fn a_restriction_that_would_be_lost_is_refused_with_its_line() {
    for (fields, field, reason) in [
        ("ports: ['10.0.0.5:81:80']", "ports.0", "alone: use"),
        ("ports: ['127.0.0.1::80']", "ports.0", "port number"),
        (
            "ports: ['127.0.0.1:81:80']\ndeploy: {labels: [swarm.traffic.allow.81=10.0.0.0/8]}",
            "ports.0",
            "admits other clients",
        ),
        ("network_mode: 'service:vpn'", "network_mode", "without"),
        ("networks: [n]\nnetwork_mode: none", "networks", "combined"),
        ("ipc: none", "ipc", "without"),
        ("isolation: hyperv", "isolation", "without"),
        ("userns_mode: auto", "userns_mode", "without"),
        (
            "security_opt: [seccomp=a.json]",
            "security_opt.0",
            "without",
        ),
        ("security_opt: [apparmor=own]", "security_opt.0", "without"),
        ("security_opt: [no-new-privs]", "security_opt.0", "without"),
        ("volumes: ['v:/v:readonly']", "volumes.0", "unknown option"),
    ] {
        let refusal = planned(&web(fields)).unwrap_err();
        let place = format!("stdin:4: services.web.{field}");
        assert!(
            refusal.starts_with(&place) && refusal.contains(reason),
            "{refusal}"
        );
    }
}
