//! What the flags of `service create` and `service update` write into a specification.

mod update;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use swarm_api::swarm::service_spec::ServiceSpec;

use super::row::Given;
use super::table;
use crate::client::decode;
use crate::commands::service::create::new_spec;
use crate::flags::{Flag, Kind, parse};

/// The specification that `service create` sends.
fn created(words: &[&str]) -> Result<Value, String> {
    let words: Vec<String> = words.iter().map(ToString::to_string).collect();
    let matches = parse(&table::create_flags(), &words, false).map_err(|e| e.to_string())?;
    new_spec(&matches)
        .map(|spec| json!(spec))
        .map_err(|e| e.to_string())
}

/// A service that has a value of everything that the tests change.
fn service() -> Value {
    json!({
        "Name": "web", "Labels": {"l": "v"},
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "busybox:1", "Args": ["httpd"], "Env": ["A=b", "C=d"],
                "Mounts": [{"Type": "volume", "Source": "vol1", "Target": "/v"}],
                "Hosts": ["10.0.0.1 db sql", "10.0.0.2 db"],
                "Sysctls": {"net.a": "1"},
                "CapabilityAdd": ["CAP_SYS_TIME"], "CapabilityDrop": ["CAP_CHOWN"],
                "Ulimits": [{"Name": "nofile", "Hard": 2, "Soft": 1}],
            },
            "Placement": {
                "Constraints": ["node.role==worker"],
                "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}],
            },
            "Networks": [{"Target": "n1"}],
            "ForceUpdate": 0,
        },
        "Mode": {"Replicated": {"Replicas": 2}},
        "EndpointSpec": {"Mode": "vip", "Ports": [{"Protocol": "tcp", "TargetPort": 80,
            "PublishedPort": 8080, "PublishMode": "ingress"}]},
    })
}

/// `spec` after a `service update`. The networks `back` and `front` have the identifiers `n1` and
/// `n2`.
fn updated(spec: &Value, words: &[&str]) -> Result<Value, String> {
    let words: Vec<String> = words.iter().map(ToString::to_string).collect();
    let matches = parse(&table::update_flags(), &words, true).map_err(|e| e.to_string())?;
    let networks = [("back", "n1"), ("front", "n2")];
    let networks = networks.map(|(name, id)| (name.to_owned(), id.to_owned()));
    let given = Given {
        matches: &matches,
        networks: BTreeMap::from(networks),
    };
    let mut spec: ServiceSpec = decode("test", &spec.to_string()).unwrap();
    table::apply(&mut spec, &given).map_err(|e| e.to_string())?;
    Ok(json!(spec))
}

#[test]
fn a_service_without_options_is_requested_as_by_docker() {
    assert_eq!(
        created(&[
            "--name",
            "job",
            "--mode",
            "replicated-job",
            "--replicas",
            "2",
            "busybox",
            "true"
        ])
        .unwrap(),
        json!({"Name": "job", "Labels": {}, "TaskTemplate": {
            "ContainerSpec": {"Image": "busybox", "Args": ["true"], "Init": false,
                              "DNSConfig": {}},
            "Resources": {"Limits": {}, "Reservations": {}}, "Placement": {},
            "ForceUpdate": 0},
            "Mode": {"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 2}},
            "EndpointSpec": {"Mode": "vip"}})
    );
}

const CONTAINER: &str = "/TaskTemplate/ContainerSpec";

#[test]
#[expect(clippy::too_many_lines, reason = "a table")]
fn flags_of_a_new_service_have_their_fields() {
    for (words, pointer, value) in [
        ("--replicas 0", "/Mode/Replicated", json!({"Replicas": 0})),
        ("--mode global", "/Mode", json!({"Global": {}})),
        ("-w /w", "/TaskTemplate/ContainerSpec/Dir", json!("/w")),
        (
            "--stop-grace-period 3s",
            "/TaskTemplate/ContainerSpec/StopGracePeriod",
            json!(3_000_000_000_i64),
        ),
        (
            "--limit-cpu 1.5 --limit-pids 9 --reserve-memory 1g",
            "/TaskTemplate/Resources",
            json!({"Limits": {"NanoCPUs": 1_500_000_000_i64, "Pids": 9},
                   "Reservations": {"MemoryBytes": 1_073_741_824_i64}}),
        ),
        (
            "--restart-condition none --restart-window 1m",
            "/TaskTemplate/RestartPolicy",
            json!({"Condition": "none", "Delay": 5_000_000_000_i64, "MaxAttempts": 0,
                   "Window": 60_000_000_000_i64}),
        ),
        (
            "--update-parallelism 2 --update-max-failure-ratio 0.1",
            "/UpdateConfig",
            json!({"Parallelism": 2, "FailureAction": "pause", "Monitor": 5_000_000_000_i64,
                   "MaxFailureRatio": 0.1, "Order": "stop-first"}),
        ),
        (
            "--rollback-order start-first",
            "/RollbackConfig",
            json!({"Parallelism": 1, "FailureAction": "pause", "Monitor": 5_000_000_000_i64,
                   "MaxFailureRatio": 0, "Order": "start-first"}),
        ),
        (
            "--endpoint-mode DNSRR",
            "/EndpointSpec",
            json!({"Mode": "dnsrr"}),
        ),
        (
            "--mount type=tmpfs,dst=/t",
            "/TaskTemplate/ContainerSpec/Mounts",
            json!([{"Type": "tmpfs", "Target": "/t"}]),
        ),
        (
            "--dns 1.1.1.1 --dns 0.0.0.1 --dns-search b.c --dns-option ndots:1",
            "/TaskTemplate/ContainerSpec/DNSConfig",
            json!({"Nameservers": ["1.1.1.1", "0.0.0.1"], "Search": ["b.c"],
                   "Options": ["ndots:1"]}),
        ),
        (
            "--cap-add net_admin --cap-add CAP_CHOWN --cap-drop all --cap-drop chown",
            CONTAINER,
            json!({"Image": "img", "Init": false, "DNSConfig": {},
                   "CapabilityAdd": ["CAP_CHOWN", "CAP_NET_ADMIN"], "CapabilityDrop": ["ALL"]}),
        ),
        (
            "--ulimit nofile=1 --ulimit core=0 --ulimit nofile=5:6",
            "/TaskTemplate/ContainerSpec/Ulimits",
            json!([{"Name": "core", "Hard": 0, "Soft": 0}, {"Name": "nofile", "Hard": 6, "Soft": 5}]),
        ),
        (
            "--oom-score-adj -500",
            "/TaskTemplate/ContainerSpec/OomScoreAdj",
            json!(-500),
        ),
        (
            "--health-cmd true --health-retries 2 --health-start-period 1s",
            "/TaskTemplate/ContainerSpec/Healthcheck",
            json!({"Test": ["CMD-SHELL", "true"], "Retries": 2, "StartPeriod": 1_000_000_000}),
        ),
        (
            "--no-healthcheck",
            "/TaskTemplate/ContainerSpec/Healthcheck",
            json!({"Test": ["NONE"]}),
        ),
        (
            "--log-driver json-file --log-opt max-size=1m",
            "/TaskTemplate/LogDriver",
            json!({"Name": "json-file", "Options": {"max-size": "1m"}}),
        ),
        (
            "-e A=1 -e B=2 -e A=3 -e B=2",
            "/TaskTemplate/ContainerSpec/Env",
            json!(["B=2", "A=3"]),
        ),
        (
            "--secret key --secret source=key,target=/etc/key,uid=33,mode=0400",
            "/TaskTemplate/ContainerSpec/Secrets",
            json!([
                {"File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o444}, "SecretID": "",
                 "SecretName": "key"},
                {"File": {"Name": "/etc/key", "UID": "33", "GID": "0", "Mode": 0o400}, "SecretID": "",
                 "SecretName": "key"},
            ]),
        ),
        (
            "--config nginx.conf",
            "/TaskTemplate/ContainerSpec/Configs",
            json!([{"File": {"Name": "nginx.conf", "UID": "0", "GID": "0", "Mode": 0o444},
                    "ConfigID": "", "ConfigName": "nginx.conf"}]),
        ),
        (
            "--generic-resource ssd=2 --generic-resource gpu=1 --limit-memory 1g --memory-swap -1",
            "/TaskTemplate/Resources",
            json!({"Limits": {"MemoryBytes": 1_073_741_824_i64}, "SwapBytes": -1,
                   "Reservations": {"GenericResources": [
                       {"DiscreteResourceSpec": {"Kind": "gpu", "Value": 1}},
                       {"DiscreteResourceSpec": {"Kind": "ssd", "Value": 2}}]}}),
        ),
        (
            "--network b --network name=a,alias=x",
            "/TaskTemplate/Networks",
            json!([{"Target": "a", "Aliases": ["x"]}, {"Target": "b"}]),
        ),
        (
            "--placement-pref spread=node.labels.b --placement-pref spread=node.labels.a",
            "/TaskTemplate/Placement/Preferences",
            json!([{"Spread": {"SpreadDescriptor": "node.labels.b"}},
                   {"Spread": {"SpreadDescriptor": "node.labels.a"}}]),
        ),
    ] {
        let words: Vec<&str> = words.split(' ').chain(["img"]).collect();
        let spec = created(&words).unwrap();
        assert_eq!(spec.pointer(pointer), Some(&value), "{words:?}");
    }
}

#[test]
fn an_empty_entrypoint_removes_the_images_and_in_an_update_brings_it_back() {
    let command = |spec: &Value| spec["TaskTemplate"]["ContainerSpec"]["Command"].clone();
    let spec = created(&["--entrypoint", "", "busybox"]).unwrap();
    assert_eq!(command(&spec), json!([""]));
    let spec = updated(&spec, &["--entrypoint", ""]).unwrap();
    assert_eq!(command(&spec), Value::Null);
}

#[test]
fn flags_that_contradict_each_other_are_refused() {
    for (words, text) in [
        (
            "--mode foo",
            "Unknown mode: foo, only replicated and global supported",
        ),
        (
            "--mode global --replicas 0",
            "replicas can only be used with replicated or replicated-job mode",
        ),
        (
            "--mode global-job --replicas-max-per-node 1",
            "replicas-max-per-node can only be used with replicated or replicated-job mode",
        ),
        (
            "--max-concurrent 2",
            "max-concurrent can only be used with replicated-job mode",
        ),
        (
            "--mode replicated-job --update-delay 1s",
            "update and rollback configuration is not supported for jobs",
        ),
        (
            "--no-healthcheck --health-retries 1",
            "--no-healthcheck conflicts with --health-* options",
        ),
        (
            "--network a --network a",
            "service is already attached to network a",
        ),
        (
            "--generic-resource gpu=first",
            "invalid generic-resource request `gpu=first`, Named Generic Resources is not supported for service create or update",
        ),
        (
            "--env-file /no/such/file",
            "open /no/such/file: no such file or directory",
        ),
    ] {
        let words: Vec<&str> = words.split(' ').chain(["img"]).collect();
        assert_eq!(created(&words).unwrap_err(), text);
    }
    let spec = json!({"Mode": {"Global": {}}});
    assert_eq!(
        updated(&spec, &["--replicas", "2"]).unwrap_err(),
        "replicas can only be used with replicated mode"
    );
}

/// A value that no default has, for every flag that has a place in the specification.
fn sample(flag: &Flag) -> Option<&'static str> {
    // What these flags do is not in the specification; the commands read them.
    let elsewhere = [
        "detach",
        "dry-run",
        "mode",
        "no-resolve-image",
        "progress-deadline",
        "quiet",
        "rollback",
        "with-registry-auth",
    ];
    if flag.refusal.is_some() || elsewhere.contains(&flag.name) {
        return None;
    }
    Some(match (flag.name, flag.kind) {
        // The first is for jobs alone, see the tests above; the other one reads a file.
        ("max-concurrent" | "env-file", _) => return None,
        ("cap-add" | "cap-drop", _) => "KILL",
        ("constraint-rm", _) => "node.role==worker",
        ("container-label-rm", _) => "c",
        ("dns-rm", _) => "1.1.1.1",
        ("dns-option-rm" | "dns-search-rm" | "group-rm", _) => "x",
        ("env-rm", _) => "A",
        ("host-rm", _) => "sql",
        ("label-rm", _) => "l",
        ("mount-rm", _) => "/v",
        ("network-rm", _) => "back",
        ("network-add", _) => "front",
        ("placement-pref-rm", _) => "spread=node.labels.zone",
        ("publish-rm", _) => "80",
        ("secret-rm" | "config-rm", _) => "f",
        ("sysctl-rm", _) => "net.a",
        ("ulimit-rm", _) => "nofile",
        ("generic-resource-rm", _) => "gpu",
        (_, Kind::Bool) => "true",
        (_, Kind::Int | Kind::Uint | Kind::Decimal) => "7",
        (_, Kind::Float) => "0.5",
        (_, Kind::Duration | Kind::PositiveDuration) => "7s",
        (_, Kind::Bytes | Kind::Swap) => "7g",
        (_, Kind::Ip) => "7.7.7.7",
        (_, Kind::Host) => "new:7.7.7.7",
        (_, Kind::Domain | Kind::Network | Kind::File(_)) => "new",
        (_, Kind::Preference) => "spread=node.labels.new",
        (_, Kind::Ulimit) => "core=7",
        (_, Kind::Port) => "7777:7",
        (_, Kind::Mount) => "type=tmpfs,dst=/new",
        (_, _) => "new=7",
    })
}

/// Accepting a flag and doing nothing would be a lie.
#[test]
fn no_flag_is_silently_ignored() {
    let mut rich = service();
    let container = &mut rich["TaskTemplate"]["ContainerSpec"];
    container["Labels"] = json!({"c": "d"});
    container["Groups"] = json!(["x"]);
    container["Secrets"] = json!([{"File": {"Name": "f"}, "SecretID": "1", "SecretName": "f"}]);
    container["Configs"] = json!([{"File": {"Name": "f"}, "ConfigID": "1", "ConfigName": "f"}]);
    container["DNSConfig"] = json!({"Nameservers": ["1.1.1.1"], "Search": ["x"], "Options": ["x"]});
    let gpu = json!([{"DiscreteResourceSpec": {"Kind": "gpu", "Value": 1}}]);
    rich["TaskTemplate"]["Resources"] = json!({"Reservations": {"GenericResources": gpu}});
    for flag in table::update_flags() {
        if let Some(value) = sample(&flag) {
            let word = format!("--{}={value}", flag.name);
            assert_ne!(updated(&rich, &[&word]).unwrap(), rich, "{word}");
        }
    }
    let plain = created(&["img"]).unwrap();
    for flag in table::create_flags() {
        if let Some(value) = sample(&flag) {
            let word = format!("--{}={value}", flag.name);
            assert_ne!(created(&[&word, "img"]).unwrap(), plain, "{word}");
        }
    }
}
