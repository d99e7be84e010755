//! What Docker or Compose accept.

use super::*;

#[test]
fn short_forms_become_long_ones() {
    let fields = "command: run 'a b'\nports: [80, '8080:80/udp', '[::1]:81:81', {target: 1}]\n\
        volumes: ['v:/d:ro', '~/y:/y', /anonymous]\nenvironment: [A=b, SET, NONE]\nnetworks: [n]\nsecrets: [s]\n\
        extra_hosts: ['a:1.2.3.4', 'b=[::1]']\nulimits: {nproc: 5, nofile: {soft: 1, hard: 2}}\n\
        healthcheck: {test: 'true'}\ndns: 9.9.9.9\ndepends_on: {db: {condition: service_started}}";
    let text = web(fields).replace("{v: }", "{v: {external: {name: real}}}");
    let printed = load(1, &[("a.yml", &text)]).unwrap().printed();
    let expected = json!({
        "image": "a",
        "command": ["run", "a b"],
        "ports": [
            {"mode": "ingress", "target": 80, "published": 0, "protocol": "tcp"},
            {"mode": "ingress", "target": 80, "published": 8080, "protocol": "udp"},
            {"mode": "ingress", "target": 81, "published": 81, "protocol": "tcp", "host_ip": "::1"},
            {"target": 1},
        ],
        "volumes": [
            {"type": "volume", "target": "/d", "source": "v", "read_only": true},
            {"type": "bind", "target": "/y", "source": "/home/u/y"},
            {"type": "volume", "target": "/anonymous"},
        ],
        "environment": {"A": "b", "SET": "outer", "NONE": null},
        "networks": {"n": null},
        "secrets": [{"source": "s"}],
        "extra_hosts": ["a:1.2.3.4", "b:::1"],
        "ulimits": {"nproc": {"soft": 5, "hard": 5}, "nofile": {"soft": 1, "hard": 2}},
        "healthcheck": {"test": ["CMD-SHELL", "true"]},
        "dns": ["9.9.9.9"],
        "depends_on": ["db"],
    });
    assert_eq!(printed["services"]["web"], expected);
    let volume = json!({"external": true, "name": "real"});
    assert_eq!(printed["volumes"]["v"], volume);
}

#[test]
fn strings_stay_as_they_are_typed() {
    for typed in [
        "3.0",
        "1e3",
        "1.10",
        "0755",
        "0x1F",
        "1_000",
        "+1",
        "12:30",
        "True",
        "yes",
        "2001-01-01",
        ".inf",
        "123456789012345678901234567890123456789012",
        "$?",
    ] {
        let found = container(&format!("environment:\n  A: {typed}"));
        assert_eq!(found["Env"], json!([format!("A={typed}")]));
    }
}

#[test]
fn numbers_and_booleans_have_the_forms_of_yaml() {
    for typed in ["16", "'16'", "0x10", "020", "1_6", "16.0", "${N:-16}"] {
        let mode = &requested(&format!("deploy:\n  replicas: {typed}"))["Mode"];
        assert_eq!(mode["Replicated"]["Replicas"], 16, "{typed}");
    }
    for typed in ["true", "True", "yes", "'on'"] {
        assert_eq!(container(&format!("tty: {typed}"))["TTY"], true, "{typed}");
    }
    let limits = requested("deploy: {resources: {limits: {cpus: 1e-1, memory: 1.5gb}}}");
    let expected = json!({"NanoCPUs": 100_000_000, "MemoryBytes": 1_610_612_736});
    assert_eq!(limits["TaskTemplate"]["Resources"]["Limits"], expected);
}

#[test]
fn yaml_is_read_as_by_docker() {
    for text in [
        "services:\n  web:\n    image: \"a\"# one\n    user: 'u'#two\n    dns: []#three\n",
        "services:\n  web:\n    image: a\n    user: u\n    command: [\n\tcat, -,\n\t'é', -]\n",
        "---\nservices: {web: {image: a, user: u}}\n---\n# nothing\n...\n",
        "services: {web: {image: a}}\n---\nservices: {web: {user: u}}\n",
        "services:\r\n  web:\r\n    image:\ta\r\n    user: !!str u\r\n",
        "x-a: &a {user: u}\nx-b: &b {user: v, image: b}\nservices: {web: {image: a, <<: [*a, *b]}}",
        "x-a: &a {user: u}\nx-b: &b {<<: *a, image: a}\nservices: {web: *b}",
        "x-k: &k user\nservices: {web: {image: a, *k : u, x-own: [1], environment: }}",
    ] {
        let spec = json!(planned(text).unwrap().0.services[0].spec);
        let found = &spec["TaskTemplate"]["ContainerSpec"];
        assert_eq!([&found["Image"], &found["User"]], ["a", "u"], "{text}");
    }
}

#[test]
fn one_anchor_serves_hundreds_of_services() {
    let services = (0..300).map(|n| format!("  s{n}: {{<<: *all, user: *user}}\n"));
    let services = services.collect::<Vec<_>>().concat();
    let text = format!("x-a: &all {{image: a}}\nx-u: &user u\nservices:\n{services}");
    assert_eq!(planned(&text).unwrap().0.services.len(), 300);
}

#[test]
fn mounts_have_the_options_of_compose() {
    for (fields, expected) in [
        (
            "tmpfs: /t:rw,noexec,nosuid,nodev,size=1k",
            json!({"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"SizeBytes": 1024}}),
        ),
        (
            "tmpfs: ['/t:ro,exec,mode=1777']",
            json!({"Type": "tmpfs", "Target": "/t", "ReadOnly": true, "TmpfsOptions": {"Mode": 0o1777, "Options": [["exec"]]}}),
        ),
        (
            "volumes: ['/a:/b:consistent,Z']",
            json!({"Type": "bind", "Source": "/a", "Target": "/b"}),
        ),
        (
            "volumes: [{type: bind, source: /a, target: /b, consistency: cached, bind: {selinux: z, create_host_path: true, recursive: disabled}}]",
            json!({"Type": "bind", "Source": "/a", "Target": "/b", "BindOptions": {"NonRecursive": true, "CreateMountpoint": true}}),
        ),
        (
            "volumes: [{target: /v, volume: {labels: [a=b]}}]",
            json!({"Type": "volume", "Target": "/v", "VolumeOptions": {"Labels": {"a": "b"}}}),
        ),
    ] {
        assert_eq!(container(fields)["Mounts"], json!([expected]), "{fields}");
    }
}

#[test]
fn an_anonymous_volume_keeps_its_options() {
    let mounts = &container("volumes: [{target: /v, volume: {nocopy: true}}]")["Mounts"];
    assert_eq!(mounts[0]["VolumeOptions"]["NoCopy"], true);
}

#[test]
fn a_relative_bind_source_does_not_need_the_directory_of_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let text = web("volumes: ['../data/./:/data']");
    let document = load_in(directory.path(), 1, &[("stack/a.yml", &text)]).unwrap();
    let source = &document.printed()["services"]["web"]["volumes"][0]["source"];
    assert_eq!(*source, json!(directory.path().join("data")));
}

#[test]
fn an_env_file_is_read_as_by_docker_or_else_as_by_compose() {
    for (written, expected) in [
        (
            "\u{feff}A=\"a\" # b\r\nSET\r\nNONE\r\n",
            json!({"A": "\"a\" # b", "SET": "outer"}),
        ),
        ("export A=\"a\" # b\n", json!({"A": "a"})),
    ] {
        let document = load(1, &[("a.yml", &web("env_file: e")), ("e", written)]);
        let printed = document.unwrap().printed();
        assert_eq!(printed["services"]["web"]["environment"], expected);
    }
}

#[test]
fn a_line_that_changes_other_variables_of_an_env_file_is_named_with_them() {
    let notes = |text| {
        load(1, &[("a.yml", &web("env_file: e")), ("e", text)])
            .unwrap()
            .notes
            .concat()
    };
    assert_eq!(notes("PASS=pa$word\n"), "");
    assert_eq!(notes("A=1\nexport B='$x'\n"), "");
    let note = notes("PASS=pa$word\nA=1\nB = 1\nHASH=x #y\nexport C=a$b\n");
    assert!(note.contains("/e:3: this line"), "{note}");
    assert!(note.ends_with("the value of C, HASH, PASS"), "{note}");
}

#[test]
fn a_port_in_the_long_form_can_be_a_range() {
    let web = requested("ports: [{published: 8000-8001, target: 80, protocol: udp}]");
    let port = |published: u16| json!({"Protocol": "udp", "TargetPort": 80, "PublishedPort": published, "PublishMode": "ingress"});
    let ports = json!([port(8000), port(8001)]);
    assert_eq!(web["EndpointSpec"]["Ports"], ports);
}

#[test]
fn a_mode_is_octal_with_and_without_quotes() {
    for mode in ["0440", "'0440'", "'440'", "'0o440'", "'${MODE:-0440}'"] {
        let found = container(&format!(
            "secrets: [{{source: s, mode: {mode}}}]\nconfigs: [{{source: c, mode: {mode}}}]\n\
             volumes: [{{type: tmpfs, target: /t, tmpfs: {{mode: {mode}}}}}]"
        ));
        for place in [
            "/Secrets/0/File",
            "/Configs/0/File",
            "/Mounts/0/TmpfsOptions",
        ] {
            let found = &found.pointer(place).unwrap()["Mode"];
            assert_eq!(*found, 0o440, "{mode} of {place}");
        }
    }
}

fn notes(fields: &str) -> String {
    planned(&web(fields)).unwrap().1.concat()
}

#[test]
fn what_a_swarm_does_not_honour_is_named() {
    for (fields, note) in [
        (
            "links: [b]\nbuild: .",
            "unsupported options: build, links\n",
        ),
        (
            "container_name: c",
            "deprecated options:\n\ncontainer_name: Setting",
        ),
        ("network_mode: host", "network_mode: host"),
        ("security_opt: ['label:disable']", "the security option"),
        ("command: []", "the empty command"),
        ("ipc: 'service:db'", "unsupported options: ipc\n"),
        (
            "networks: {n: {ipv4_address: 10.0.0.9}}",
            "unsupported options of services.web.networks.n: ipv4_address\n",
        ),
        (
            "tmpfs: /t:uid=7,noatime",
            "unsupported options of the tmpfs /t: uid=7, noatime\n",
        ),
    ] {
        let found = notes(fields);
        assert!(found.starts_with(&format!("Ignoring {note}")), "{found}");
    }
}

#[test]
fn limits_of_windows_are_named_and_options_of_ipam_are_passed_on() {
    let text = web("cpu_count: 2\ncpu_percent: 50\nnetworks: [n]");
    let text = text.replace(
        "{n: }",
        "{n: {ipam: {options: {a: b}}, driver_opts: {c: d}}}",
    );
    let (plan, notes) = planned(&text).unwrap();
    let expected = ["Ignoring unsupported options: cpu_count, cpu_percent\n"];
    assert_eq!(notes, expected);
    let ipam = &plan.networks[0].spec.ipam;
    assert_eq!(ipam.options.as_ref().unwrap()["a"], "b");
    assert_eq!(plan.networks[0].spec.options["c"], "d");
}

#[test]
fn restarts_and_resources_without_an_effect_are_named() {
    assert!(notes("restart: no").starts_with("Ignoring restart: \"no\""));
    assert_eq!(
        notes("restart: 'no'\ndeploy: {restart_policy: {condition: none}}"),
        ""
    );
    let named =
        "Ignoring unsupported options of services.web.deploy.resources.reservations: pids\n";
    assert_eq!(
        notes("deploy: {resources: {reservations: {pids: 5}}}"),
        named
    );
}

#[test]
fn without_interpolation_variables_stay_in_every_field() {
    let text =
        web("ports: ['${P}:80']\nvolumes: ['${D:-/d}:/d']\nenv_file: ${E}\ndeploy: {replicas: $N}");
    let loader = Loader::new(variables(), false, input::bytes);
    let document = loader.load(&["-".to_owned()], &mut text.as_bytes());
    let expected = json!({"image": "a", "ports": ["${P}:80"], "volumes": ["${D:-/d}:/d"], "env_file": "${E}", "deploy": {"replicas": "$N"}});
    assert_eq!(document.unwrap().printed()["services"]["web"], expected);
}
