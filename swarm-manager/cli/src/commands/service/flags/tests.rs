//! What the flags of `service create` and `service update` write into a specification.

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

#[test]
fn an_update_without_flags_changes_nothing() {
    assert_eq!(updated(&service(), &[]).unwrap(), service());
    let least = json!({"Labels": {}, "TaskTemplate": {"ForceUpdate": 0}, "Mode": {}});
    assert_eq!(updated(&least, &["--detach"]).unwrap(), least);
}

/// The same value again must be the same specification: anything else would replace every task.
#[test]
fn an_update_to_what_is_there_changes_nothing() {
    for words in [
        "--env-add A=b",
        "--env-rm None",
        "--label-add l=v",
        "--constraint-add node.role==worker",
        "--placement-pref-add spread=node.labels.zone",
        "--publish-add 8080:80",
        "--mount-add type=volume,src=vol1,dst=/v",
        "--sysctl-add net.a=1",
        "--ulimit-add nofile=1:2",
        "--host-add db:10.0.0.2",
        "--cap-add sys_time",
        "--cap-drop CHOWN",
        "--replicas 2",
        "--image busybox:1",
        "--endpoint-mode vip",
    ] {
        let words: Vec<&str> = words.split(' ').collect();
        assert_eq!(updated(&service(), &words).unwrap(), service(), "{words:?}");
    }
}

#[test]
fn a_value_that_one_update_removes_and_adds_stays() {
    for (name, removed, added) in [
        ("config", "f", "f"),
        ("constraint", "node.role==worker", "node.role==worker"),
        ("container-label", "c", "c=d"),
        ("dns", "1.1.1.1", "1.1.1.1"),
        ("dns-option", "x", "x"),
        ("dns-search", "x", "x"),
        ("env", "C", "C=e"),
        ("generic-resource", "gpu", "gpu=2"),
        ("group", "x", "x"),
        ("host", "cache", "cache:10.0.0.3"),
        ("label", "l", "l=w"),
        ("mount", "/v", "src=vol1,dst=/v,volume-nocopy"),
        ("network", "front", "front"),
        (
            "placement-pref",
            "spread=node.labels.a",
            "spread=node.labels.a",
        ),
        ("publish", "81", "8081:81"),
        ("secret", "f", "f"),
        ("sysctl", "net.a", "net.a=2"),
        ("ulimit", "nofile", "nofile=3"),
    ] {
        let remove = format!("--{name}-rm={removed}");
        let add = format!("--{name}-add={added}");
        let with_value = updated(&service(), &[&add]).unwrap();

        let result = updated(&with_value, &[&remove, &add]).unwrap();

        assert_eq!(result, with_value, "{name}");
    }
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table")]
fn an_update_changes_the_field_of_its_flag_and_nothing_else() {
    for (words, pointer, value) in [
        ("--force", "/TaskTemplate/ForceUpdate", json!(1)),
        (
            "--image busybox:2",
            "/TaskTemplate/ContainerSpec/Image",
            json!("busybox:2"),
        ),
        (
            "--env-add A=c --env-add D=e",
            "/TaskTemplate/ContainerSpec/Env",
            json!(["A=c", "C=d", "D=e"]),
        ),
        (
            "--env-rm A",
            "/TaskTemplate/ContainerSpec/Env",
            json!(["C=d"]),
        ),
        ("--label-rm l --label-add m=n", "/Labels", json!({"m": "n"})),
        ("--replicas 0", "/Mode/Replicated/Replicas", json!(0)),
        (
            "--constraint-add node.hostname==a",
            "/TaskTemplate/Placement/Constraints",
            json!(["node.hostname==a", "node.role==worker"]),
        ),
        (
            "--placement-pref-rm spread=node.labels.zone --placement-pref-add spread=node.labels.a",
            "/TaskTemplate/Placement/Preferences",
            json!([{"Spread": {"SpreadDescriptor": "node.labels.a"}}]),
        ),
        (
            "--publish-rm 80 --publish-add 53:53/udp",
            "/EndpointSpec/Ports",
            json!([{"Protocol": "udp", "TargetPort": 53, "PublishedPort": 53,
                    "PublishMode": "ingress"}]),
        ),
        (
            "--mount-add type=tmpfs,dst=/t --mount-add type=tmpfs,dst=/v",
            "/TaskTemplate/ContainerSpec/Mounts",
            json!([{"Type": "tmpfs", "Target": "/t"}, {"Type": "tmpfs", "Target": "/v"}]),
        ),
        (
            "--host-rm db:10.0.0.2 --host-rm sql --host-add a:10.0.0.3",
            "/TaskTemplate/ContainerSpec/Hosts",
            json!(["10.0.0.1 db", "10.0.0.3 a"]),
        ),
        (
            "--ulimit-rm nofile --ulimit-add core=0",
            "/TaskTemplate/ContainerSpec/Ulimits",
            json!([{"Name": "core", "Hard": 0, "Soft": 0}]),
        ),
        (
            "--sysctl-add net.a=2",
            "/TaskTemplate/ContainerSpec/Sysctls",
            json!({"net.a": "2"}),
        ),
        (
            "--network-rm back --network-add name=front,alias=x",
            "/TaskTemplate/Networks",
            json!([{"Target": "n2", "Aliases": ["x"]}]),
        ),
        (
            "--group-add b --group-add a",
            "/TaskTemplate/ContainerSpec/Groups",
            json!(["a", "b"]),
        ),
        (
            "--limit-memory 32m",
            "/TaskTemplate/Resources",
            json!({"Limits": {"MemoryBytes": 33_554_432}}),
        ),
        (
            "--restart-delay 1s",
            "/TaskTemplate/RestartPolicy",
            json!({"Condition": "any", "Delay": 1_000_000_000, "MaxAttempts": 0}),
        ),
        (
            "--endpoint-mode dnsrr",
            "/EndpointSpec/Mode",
            json!("dnsrr"),
        ),
        (
            "--init=false",
            "/TaskTemplate/ContainerSpec/Init",
            json!(false),
        ),
    ] {
        let words: Vec<&str> = words.split(' ').collect();
        let mut changed = updated(&service(), &words).unwrap();
        assert_eq!(changed.pointer(pointer), Some(&value), "{words:?}");
        // With the old value back in its place, the whole specification is the old one.
        let (holder, name) = pointer.rsplit_once('/').unwrap();
        let holder = changed
            .pointer_mut(holder)
            .unwrap()
            .as_object_mut()
            .unwrap();
        match service().pointer(pointer) {
            Some(old) => holder.insert(name.to_owned(), old.clone()),
            None => holder.remove(name),
        };
        assert_eq!(changed, service(), "{words:?}");
    }
}

#[test]
fn a_health_flag_ends_what_no_healthcheck_said() {
    let off = updated(&service(), &["--no-healthcheck"]).unwrap();
    for (word, expected) in [
        (
            "--health-interval=7s",
            json!({"Interval": 7_000_000_000_i64}),
        ),
        ("--health-cmd=a b", json!({"Test": ["CMD-SHELL", "a b"]})),
    ] {
        let on = updated(&off, &[word]).unwrap();
        let check = &on["TaskTemplate"]["ContainerSpec"]["Healthcheck"];
        assert_eq!(*check, expected, "{word}");
    }
}

#[test]
fn another_log_driver_begins_without_options() {
    let words = ["--log-driver=json-file", "--log-opt=max-size=1m"];
    let files = updated(&service(), &words).unwrap();
    let driver = |word: &str| {
        let spec = updated(&files, &[word]).unwrap();
        spec["TaskTemplate"]["LogDriver"].clone()
    };
    let both = json!({"max-size": "1m", "tag": "a"});
    let kept = json!({"Name": "json-file", "Options": both});
    assert_eq!(driver("--log-opt=tag=a"), kept);
    assert_eq!(driver("--log-driver=journald"), json!({"Name": "journald"}));
}

/// Zero is left out of the request, which then means zero and not "as before".
#[test]
fn an_update_to_zero_takes_the_value_away() {
    let mut scored = service();
    scored["TaskTemplate"]["ContainerSpec"]["OomScoreAdj"] = json!(500);
    let words = ["--oom-score-adj", "0"];
    assert_eq!(updated(&scored, &words).unwrap(), service());
}

#[test]
fn capabilities_that_are_dropped_and_added_cancel_out() {
    let lists = |words: &[&str]| {
        let spec = updated(&service(), words).unwrap();
        let container = &spec["TaskTemplate"]["ContainerSpec"];
        let list = |name: &str| container.get(name).cloned().unwrap_or(json!([]));
        (list("CapabilityAdd"), list("CapabilityDrop"))
    };
    assert_eq!(
        lists(&["--cap-add", "chown", "--cap-drop", "sys_time"]),
        (json!([]), json!([]))
    );
    assert_eq!(
        lists(&[
            "--cap-add",
            "reset",
            "--cap-add",
            "kill",
            "--cap-drop",
            "RESET"
        ]),
        (json!(["CAP_KILL"]), json!([]))
    );
}

#[test]
fn an_update_that_cannot_be_is_refused() {
    for (words, text) in [
        (
            "--network-add front --network-add front",
            "service is already attached to network front",
        ),
        (
            "--mount-add type=tmpfs,dst=/t --mount-add type=tmpfs,dst=/t",
            "duplicate mount target",
        ),
        (
            "--generic-resource-rm gpu",
            "could not find generic-resource `gpu` to remove it",
        ),
    ] {
        let words: Vec<&str> = words.split(' ').collect();
        assert_eq!(updated(&service(), &words).unwrap_err(), text);
    }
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
