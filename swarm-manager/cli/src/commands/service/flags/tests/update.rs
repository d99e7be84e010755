//! The flags of `service update` change their own fields, and no others.

use super::*;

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
