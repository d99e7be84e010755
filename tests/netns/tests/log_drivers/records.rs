//! `fluentd`, `gelf` and `splunk`.

use std::fs;

use serde_json::{Value, json};
use swarm_testkit::{http, lab::Lab};
use swarm_tests_netns::{Swarm, api};

use super::{Collectors, assert_hidden, lab, run, until_printed, write_certificate};

/// A line, an empty one, one of 20,000 bytes, and one on stderr.
const SCRIPT: &str = r"echo one; echo; printf '%020000d\n' 0; echo two >&2";

/// The record that has a value at a path.
fn with<'a>(records: &'a [Value], path: &str, value: &str) -> &'a Value {
    let mut records = records.iter();
    let found = records.find(|record| record.pointer(path).is_some_and(|it| it == value));
    found.unwrap_or_else(|| panic!("no {value} at {path}"))
}

#[test]
fn fluentd_gelf_and_splunk_get_dockers_records() {
    let mut lab = lab();
    let (ip, pem) = (lab.client_ip(), write_certificate(&lab));
    let host = lab.host_mut(1);
    host.set_variable("SSL_CERT_FILE", pem.to_str().unwrap());
    host.set_variable("SWARM_LOG_DRIVER", "splunk");
    let default = format!("splunk-url=http://{ip}:8088,splunk-token=hec-token,labels=a,tier");
    host.set_variable("SWARM_LOG_OPTS", &default);
    let swarm = Swarm::on(lab).unwrap();
    let lab = &swarm.lab;

    // Its server is not there yet.
    let early = format!("fluentd fluentd-address={ip} fluentd-retry-wait=100ms tag=early");
    run(lab, "early", &early, "echo kept").unwrap();
    let warning = format!("log lines do not reach the Fluentd server tcp://{ip}:24224: ");
    until_printed(swarm.manager(), "logs early", &warning);
    let required = format!("{early} fluentd-async=false");
    let refused = format!("{:#}", run(lab, "required", &required, ":").unwrap_err());
    let expected = "failed to initialize logging driver: the Fluentd server";
    assert!(refused.contains(expected), "{refused}");

    let collectors = Collectors::start(lab, "");
    assert_eq!(
        collectors.until("fluentd", "early", 1)[0]["record"]["log"],
        "kept"
    );
    fluentd(lab, &collectors);
    gelf(lab, &collectors);
    splunk(lab, &collectors, pem.to_str().unwrap());
    services(&swarm, &collectors);
    a_collector_that_never_reads_blocks_nothing(lab);
    assert_hidden(swarm.manager(), "hec-token");
}

fn fluentd(lab: &Lab, collectors: &Collectors) {
    let ip = lab.client_ip();
    let log = format!("fluentd fluentd-address={ip} labels=tier env=COLOUR");
    let id = run(lab, "f1", &log, SCRIPT).unwrap();
    let entries = collectors.until("fluentd", &id, 5);
    let entry = with(&entries, "/record/log", "one");
    let expected = json!({"container_id": id, "container_name": "/f1", "source": "stdout",
        "log": "one", "tier": "front", "COLOUR": "blue"});
    assert_eq!(
        (&entry["record"], &entry["tag"]),
        (&expected, &json!(id[..12]))
    );
    assert!(entry["time"].as_u64().unwrap() > 1_700_000_000, "{entry}");
    assert_eq!(
        with(&entries, "/record/log", "two")["record"]["source"],
        "stderr"
    );
    let [first, last] =
        ["1", "2"].map(|it| &with(&entries, "/record/partial_ordinal", it)["record"]);
    assert_eq!(first["partial_id"], last["partial_id"]);
    for (part, length, is_last) in [(first, 16_384, "false"), (last, 3616, "true")] {
        assert_eq!(part["log"].as_str().unwrap().len(), length);
        assert_eq!(
            [&part["partial_message"], &part["partial_last"]],
            ["true", is_last]
        );
    }

    let log = format!(
        "fluentd fluentd-address=tls://{ip}:24225 fluentd-request-ack=true fluentd-async=false \
         fluentd-sub-second-precision=true tag=app.{{{{.Name}}}}"
    );
    run(lab, "f2", &log, "seq 2500").unwrap();
    // The third batch is sent only after two acknowledgements.
    let entries = collectors.until("fluentd", "app.f2", 2500);
    let lines = entries.iter().map(|entry| entry["record"]["log"].clone());
    assert!(lines.eq((1..=2500).map(|number| json!(number.to_string()))));
    let entry = &entries[0];
    assert_eq!(entry["record"].as_object().unwrap().len(), 4, "{entry}");
    assert!(
        entry["time"]["_epoch"].as_u64().unwrap() > 1_700_000_000,
        "{entry}"
    );
}

fn gelf(lab: &Lab, collectors: &Collectors) {
    let ip = lab.client_ip();
    for (name, scheme, option) in [
        ("gzip", "udp", ""),
        ("zlib", "udp", "gelf-compression-type=zlib"),
        ("chunks", "udp", "gelf-compression-type=none"),
        ("stream", "tcp", "gelf-tcp-max-reconnect=9"),
    ] {
        let log = format!("gelf gelf-address={scheme}://{ip}:12201 labels=tier {option}");
        let id = run(lab, name, &log, SCRIPT).unwrap();
        let messages = collectors.until("gelf", &id, 4);
        let texts = messages
            .iter()
            .map(|it| it["short_message"].as_str().unwrap());
        let mut lengths: Vec<usize> = texts.map(str::len).collect();
        lengths.sort_unstable();
        assert_eq!(lengths, [3, 3, 3616, 16_384], "{name}");
        assert_eq!(with(&messages, "/short_message", "two")["level"], 3);
        let message = with(&messages, "/short_message", "one");
        assert!(message["timestamp"].as_f64().unwrap() > 1.7e9, "{message}");
        let inspected = lab.host(1).docker(&["inspect", name]).unwrap();
        let inspected: Value = serde_json::from_str(&inspected).unwrap();
        let expected = json!({"version": "1.1", "level": 6, "short_message": "one",
            "timestamp": message["timestamp"], "host": hostname(), "_container_id": id,
            "_container_name": name, "_image_id": inspected[0]["Image"], "_tag": id[..12],
            "_image_name": lab.web_image(), "_created": inspected[0]["Created"], "_tier": "front",
            "_command": format!("sh -c trap exit TERM; {SCRIPT}; sleep 999 & wait")});
        assert_eq!(*message, expected);
    }
}

fn hostname() -> String {
    nix::unistd::gethostname().unwrap().into_string().unwrap()
}

/// The node's default is the mock over HTTP, with its token and the label.
fn splunk(lab: &Lab, collectors: &Collectors, pem: &str) {
    let (host, script) = (lab.host(1), r#"echo '{"a":1}'; echo ' '; echo b"#);
    let secure = format!("splunk-url=https://{}:8089", lab.client_ip());
    let verified = format!("{secure} splunk-verify-connection=true splunk-capath={pem}");
    let inline = "splunk-source=s-inline splunk-sourcetype=t splunk-index=i";
    let id = run(lab, "inline", inline, script).unwrap();
    let json = format!(
        "splunk {verified} splunk-caname=hec splunk-source=s-json splunk-format=json tag= \
         splunk-gzip=true splunk-index-acknowledgment=true"
    );
    run(lab, "json", &json, script).unwrap();
    let other = format!("{verified} splunk-caname=other");
    let refused = format!("{:#}", run(lab, "other", &other, script).unwrap_err());
    assert!(refused.contains("not valid for name"), "{refused}");
    let raw = "splunk-insecureskipverify=true splunk-source=s-raw splunk-format=raw tag=T";
    run(lab, "raw", &format!("{other} {raw}"), script).unwrap();
    run(lab, "denied", "splunk-token=wrong-token", script).unwrap();
    // Its batch is sent when the container ends.
    until_printed(host, "logs raw", "b\n");
    host.docker(&["stop", "raw"]).unwrap();

    let message = &collectors.until("splunk", "s-inline", 3)[0]["message"];
    let time: f64 = message["time"].as_str().unwrap().parse().unwrap();
    assert!(time > 1.7e9, "{message}");
    let attrs = json!({"tier": "front"});
    let expected = json!({"time": message["time"], "host": hostname(), "source": "s-inline",
        "sourcetype": "t", "index": "i",
        "event": {"line": r#"{"a":1}"#, "source": "stdout", "tag": id[..12], "attrs": attrs}});
    assert_eq!(*message, expected);
    let requests = collectors.until("splunk", "s-json", 3);
    let expected = json!({"line": {"a": 1}, "source": "stdout", "attrs": attrs});
    assert_eq!(requests[0]["message"]["event"], expected);
    assert_eq!(requests[2]["message"]["event"]["line"], "b");
    assert_eq!(requests[0]["gzip"], true);
    assert_eq!(requests[0]["channel"].as_str().unwrap().len(), 36);
    let requests = collectors.until("splunk", "s-raw", 2);
    let events: Vec<&Value> = requests.iter().map(|it| &it["message"]["event"]).collect();
    assert_eq!(events, [r#"T tier=front {"a":1}"#, "T tier=front b"]);
    until_printed(host, "logs denied", "403 Forbidden: no Splunk *****");
    let listed = "splunk,[awslogs fluentd gelf journald json-file local splunk syslog]";
    until_printed(
        host,
        "info --format={{.LoggingDriver}},{{.Plugins.Log}}",
        listed,
    );
}

/// A task has the driver of its service, or else the swarm's, or else the node's.
fn services(swarm: &Swarm, collectors: &Collectors) {
    let (host, ip) = (swarm.manager(), swarm.lab.client_ip());
    let service = |name: &str, logging: Value| {
        let script = format!("trap exit TERM; echo of-{name}; sleep 999 & wait");
        let mut service =
            json!({"image": swarm.lab.web_image(), "entrypoint": ["sh", "-c", script]});
        if !logging.is_null() {
            service["logging"] = logging;
        }
        let file = swarm.lab.directory().join("stack.yml");
        fs::write(&file, json!({"services": {name: service}}).to_string()).unwrap();
        let deploy = format!("stack deploy --detach --compose-file {} s", file.display());
        swarm.run(&deploy).unwrap();
        let text = format!("of-{name}");
        until_printed(host, &format!("service logs s_{name}"), &text);
        text
    };
    let of_node = service("node", Value::Null);
    let driver = json!({"Name": "gelf", "Options": {"gelf-address": format!("tcp://{ip}:12201")}});
    let cluster = api::get(host, "/swarm").unwrap();
    let mut spec = cluster["Spec"].clone();
    spec["TaskDefaults"] = json!({"LogDriver": driver});
    let path = format!("/swarm/update?version={}", cluster["Version"]["Index"]);
    let reply = http::request_unix("POST", &host.socket(), &path, &spec.to_string()).unwrap();
    assert_eq!(reply.status, 200, "{}", reply.text());
    collectors.until("gelf", &service("swarm", Value::Null), 1);
    let options = json!({"fluentd-address": ip.to_string(), "fluentd-max-retries": 5});
    let own = service("own", json!({"driver": "fluentd", "options": options}));
    collectors.until("fluentd", &own, 1);
    collectors.until("splunk", &of_node, 1);
}

fn a_collector_that_never_reads_blocks_nothing(lab: &Lab) {
    let log = format!("fluentd fluentd-address={}:9999", lab.client_ip());
    let log = format!("{log} fluentd-request-ack=true fluentd-buffer-limit=10");
    // Its lines are more than the buffer takes.
    run(lab, "stalled", &log, "seq 300000; echo done").unwrap();
    until_printed(lab.host(1), "logs --tail=3 stalled", "done\n");
    lab.host(1).docker(&["stop", "stalled"]).unwrap();
    // The log shim has ended by itself: containerd would have killed it before this line.
    let counted = "log lines were not sent to the Fluentd server";
    let last = until_printed(lab.host(1), "logs --tail=4 stalled", counted);
    assert!(last.contains("the last log lines did not reach"), "{last}");
}
