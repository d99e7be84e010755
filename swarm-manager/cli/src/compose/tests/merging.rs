//! Several files, `include` and `extends`.

use super::*;

const MAIN: &str = r"
include: [{path: base.yml, env_file: base.env}]
x-common: &common
  restart: on-failure:3
services:
  web:
    <<: *common
    extends: {file: common.yml, service: page}
    environment: {LEVEL: high}
  debug: {image: tools, profiles: [debug], mem_limit: 5}
  next: {extends: web, hostname: next}
  root: {image: httpd}
";

/// The service `web` with the fields of a second file merged into those of a first.
fn overlaid(base: &str, over: &str) -> Value {
    let [base, over] = [base, over].map(|fields| format!("services: {{web: {{{fields}}}}}"));
    let files = [
        ("base.yml", &*base),
        ("over.yml", &*over),
        ("a.env", "A=file\n"),
    ];
    load(2, &files).unwrap().printed()["services"]["web"].take()
}

#[test]
fn files_are_included_extended_and_filtered_by_profiles() {
    let common = "services: {page: {extends: {file: main.yml, service: root}, environment: [LEVEL=low, A=b]}, other: {user: '${NO:?}'}}";
    let files = [
        ("main.yml", MAIN),
        ("base.yml", "services: {db: {image: 'sql:${VERSION}'}}"),
        ("base.env", "VERSION=\"16\"\n"),
        ("common.yml", common),
    ];
    let mut document = load(1, &files).unwrap();
    let skipped = "Skipping service debug: COMPOSE_PROFILES names none of its profiles (debug)\n";
    assert_eq!(document.select(), [skipped]);
    let plan = document.stack("st").unwrap().0.plan(&[]).unwrap();
    let shown = plan.services.into_iter().map(|service| {
        let (name, task) = (service.spec.name, service.spec.task_template);
        let container = task.container_spec.unwrap();
        let attempts = task.restart_policy.and_then(|it| it.max_attempts);
        let (image, host, env) = (container.image, container.hostname, container.env.join(","));
        format!("{name} {image} {env} {host} {attempts:?}")
    });
    let expected = [
        "st_db sql:16   None",
        "st_next httpd A=b,LEVEL=high next Some(3)",
        "st_root httpd   None",
        "st_web httpd A=b,LEVEL=high  Some(3)",
    ];
    assert_eq!(shown.collect::<Vec<_>>(), expected);
}

#[test]
fn later_files_add_and_replace() {
    let base = "command: a b, environment: {A: 1, B: 2}, volumes: ['x:/x'], cap_add: [A], \
        logging: {driver: json-file, options: {max-size: 1m}}, networks: {back: {aliases: [z]}}";
    let over = "command: c, environment: [A, B=3, C], volumes: ['y:/x', 'y:/y'], cap_add: [A, B], \
        logging: {driver: local}, networks: [back]";
    let volume = |target| json!({"type": "volume", "source": "y", "target": target});
    let expected = json!({
        "command": ["c"],
        "environment": {"A": "1", "B": "3", "C": null},
        "volumes": [volume("/x"), volume("/y")],
        "logging": {"driver": "local"},
        "cap_add": ["A", "B"],
        "networks": {"back": {"aliases": ["z"]}},
    });
    assert_eq!(overlaid(base, over), expected);
}

#[test]
fn tags_reset_and_override_what_was_said_before() {
    let both = "env_file: a.env, environment: [B=b]";
    for (base, over, expected) in [
        (
            "ports: [80], user: u",
            "ports: !reset []",
            json!({"user": "u"}),
        ),
        ("dns: [a]", "dns: !override [b]", json!({"dns": ["b"]})),
        (
            "labels: [a=1, b=2]",
            "labels: {a: !reset null}",
            json!({"labels": {"b": "2"}}),
        ),
        (
            "extra_hosts: {a: x, b: y}",
            "extra_hosts: {a: !override z}",
            json!({"extra_hosts": ["a:z", "b:y"]}),
        ),
        (
            both,
            "environment: !override {C: c}",
            json!({"environment": {"A": "file", "C": "c"}}),
        ),
        (
            both,
            "env_file: !reset []",
            json!({"environment": {"B": "b"}}),
        ),
    ] {
        assert_eq!(overlaid(base, over), expected, "{over}");
    }
    let text =
        "services: {a: {dns: [x], user: u}, b: {extends: a, dns: !override [y], user: !reset ''}}";
    let services = &load(1, &[("stack.yml", text)]).unwrap().printed()["services"];
    let expected = json!({"a": {"dns": ["x"], "user": "u"}, "b": {"dns": ["y"]}});
    assert_eq!(*services, expected);
}

#[test]
fn the_variables_of_a_later_file_win_wherever_they_are_written() {
    let (file, own) = ("env_file: a.env", "environment: [A=own]");
    let both = format!("{file}, {own}");
    for (base, over, value) in [(file, own, "own"), (own, file, "file"), (own, &both, "own")] {
        assert_eq!(overlaid(base, over), json!({"environment": {"A": value}}));
    }
}

#[test]
fn a_port_replaces_the_same_port_in_another_form() {
    let over = "{published: 80, target: 8080}";
    for (base, over, count) in [
        ("'80:80'", over, 1),
        ("{published: '80', target: 80}", over, 1),
        ("'79-81:79-81'", over, 3),
        ("8080", "{target: '8080'}", 1),
        ("'80:80/udp'", over, 2),
        ("80", "8080", 2),
    ] {
        let web = overlaid(&format!("ports: [{base}]"), &format!("ports: [{over}]"));
        let ports = web["ports"].as_array().unwrap();
        assert_eq!(ports.len(), count, "{base} and {over}");
        assert_eq!(ports[count - 1]["target"], 8080);
    }
}

#[test]
fn an_error_names_the_file_that_has_the_value() {
    let wrong = "services:\n  b:\n    tty: maybe\n";
    let error = "sub/b.yml:3: services.b.tty must be true or false, not \"maybe\"";
    for main in [
        "include: [sub/b.yml]",
        "services: {a: {extends: {file: sub/b.yml, service: b}}}",
    ] {
        assert_eq!(
            load(1, &[("a.yml", main), ("sub/b.yml", wrong)]).unwrap_err(),
            error
        );
    }
    let files = [("a.yml", &*web("env_file: e")), ("e", "A=1\nB C=2\n")];
    let error = "e:2: variable 'B C' contains whitespaces or has no name";
    assert_eq!(load(1, &files).unwrap_err(), error);
}
