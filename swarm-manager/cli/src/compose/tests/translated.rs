//! `depends_on`, `devices` and `privileged`, with and without the request to translate them.

use super::*;

const ASKS: &str = "x-swarm-translate: [depends_on, devices, privileged]\n";
const AFTER: &str = "swarm.start.after";

/// A stack whose service `app` has these fields, on line 2.
fn file(fields: &str) -> String {
    format!(
        "services:\n  app: {{image: a, {fields}}}\n  db: {{image: a}}\n  \
         migrate: {{image: a, deploy: {{mode: replicated-job, labels: [{AFTER}=db:healthy]}}}}\n  \
         debug: {{image: a, profiles: [debug]}}\n"
    )
}

const ALL: &str = "depends_on: {migrate: {condition: service_completed_successfully}, db: {}, debug: {required: false}}, \
    devices: [/dev/fuse, {source: /dev/a, permissions: r}, {source: /dev/b, target: /dev/c}], privileged: true";

fn requests(plan: &Plan) -> Vec<Value> {
    plan.services.iter().map(|it| json!(it.spec)).collect()
}

#[test]
fn without_a_request_the_fields_are_ignored_and_the_warning_says_how_to_ask() {
    let (plan, notes) = planned(&file(ALL)).unwrap();
    assert_eq!(requests(&plan), requests(&planned(&file("")).unwrap().0));
    assert_eq!(
        notes[1..],
        [
            "Ignoring unsupported options: depends_on, devices, privileged\n",
            "To honour depends_on, devices, privileged, add \"x-swarm-translate: [depends_on, devices, privileged]\" \
             at the top of the file, or use --translate depends_on,devices,privileged\n",
        ]
    );
}

#[test]
fn on_request_the_fields_become_labels_and_dependencies_are_submitted_first() {
    let (plan, notes) = planned(&(file(ALL) + ASKS)).unwrap();
    assert!(
        notes.iter().all(|it| it.starts_with("Skipping")),
        "{notes:?}"
    );
    let keys: Vec<_> = plan.services.iter().map(|it| it.key.as_str()).collect();
    assert_eq!(keys, ["db", "migrate", "app"]);
    let mut document = load(1, &[("a.yml", &file(ALL))]).unwrap();
    document.select();
    assert!(document.translate(&["links"]).is_err());
    let fields = ["depends_on", "devices", "privileged"];
    document.translate(&fields).unwrap();
    let printed = document.printed();
    let expected = json!({
        "image": "a",
        "deploy": {"labels": {AFTER: "migrate:completed,db:healthy"}},
        "labels": {
            "swarm.container.devices": "/dev/fuse,/dev/a:/dev/a:r,/dev/b:/dev/c",
            "swarm.container.privileged": "true",
        },
    });
    assert_eq!(printed["services"]["app"], expected);
    let (again, _) = planned(&serde_saphyr::to_string(&printed).unwrap()).unwrap();
    assert_eq!(requests(&again), requests(&plan));
}

#[test]
fn only_the_named_fields_are_translated_and_empty_ones_make_no_label() {
    let app = |fields: &str, asks: &str| {
        let (plan, _) = planned(&(file(fields) + asks)).unwrap();
        json!(
            plan.services
                .iter()
                .find(|it| it.key == "app")
                .unwrap()
                .spec
        )
    };
    let asks = "x-swarm-translate: [depends_on]\n";
    let short = app("depends_on: [db, migrate], privileged: true", asks);
    let label = format!("deploy: {{labels: {{{AFTER}: 'db:healthy,migrate:completed'}}}}");
    assert_eq!(short, app(&label, ""));
    let empty = "depends_on: [], devices: [], privileged: false";
    assert_eq!(app(empty, ASKS), app("", ""));
}

#[test]
fn what_cannot_be_translated_is_refused_by_name() {
    for (fields, expected) in [
        ("depends_on: [debug]", "depends_on.debug is not a service"),
        ("depends_on: {db: {restart: true}}", "db.restart: cannot"),
        ("depends_on: {db: {required: false}}", "db.required: cannot"),
        (
            "depends_on: {db: {condition: up}}",
            "\"up\" is not a condition",
        ),
        (
            "depends_on: {db: {condition: service_completed_successfully}}",
            "needs a job",
        ),
        (
            "depends_on: {migrate: {condition: service_healthy}}",
            "migrate.condition: service_healthy cannot",
        ),
        ("depends_on: [app]", "each other: st_app -> st_app"),
        ("devices: ['/dev/a,b']", "devices.0: cannot"),
        (
            "devices: [{source: /dev/a, mode: r}]",
            "0.mode is an unknown",
        ),
        (
            "privileged: true, labels: [swarm.container.privileged=false]",
            "privileged: cannot be combined",
        ),
    ] {
        assert!(planned(&file(fields)).is_ok(), "{fields}");
        let text = planned(&(file(fields) + ASKS)).unwrap_err();
        assert!(text.starts_with("stdin:2: services.app"), "{text}");
        assert!(text.contains(expected), "{text}");
    }
    let text = planned(&(file("") + "x-swarm-translate: [links]\n")).unwrap_err();
    assert!(text.contains("x-swarm-translate.0"), "{text}");
}

#[test]
fn a_later_file_replaces_the_device_with_the_same_target() {
    let base = file("devices: ['/dev/fuse:/dev/a', '/dev/b:r', /dev/c]");
    let over =
        "services: {app: {devices: ['/dev/kmsg:/dev/a', {source: /dev/b, permissions: rw}]}}";
    let mut document = load(2, &[("a.yml", &base), ("b.yml", over)]).unwrap();
    document.select();
    document.translate(&["devices"]).unwrap();
    assert_eq!(
        document.printed()["services"]["app"]["labels"]["swarm.container.devices"],
        "/dev/kmsg:/dev/a,/dev/b:/dev/b:rw,/dev/c"
    );
}
