//! What `stack deploy` makes of the leader's plan. The other responses are dockerd's recorded ones.

use serde_json::{Value, json};

use super::server::{Exchange, exchange, exchanges};
use super::{Ran, run_against};

const STACK: &str = "services:
  web:
    image: busybox
    ports: ['81:80']
    deploy:
      mode: global
";

fn response(route: &str, status: u16, body: &Value) -> Exchange {
    exchange(&json!({
        "request": route,
        "request_body": "",
        "status": format!("HTTP/1.1 {status} Status"),
        "response_headers": {"content-type": "application/json"},
        "response_body": body,
    }))
}

fn service(name: &str, stack: &str, port: u16) -> Value {
    let ports = json!([{"Protocol": "tcp", "PublishedPort": port, "TargetPort": 80}]);
    json!({
        "ID": format!("id-of-{name}"),
        "Spec": {
            "Name": name,
            "Labels": {"com.docker.stack.namespace": stack},
            "EndpointSpec": {"Ports": ports},
        },
    })
}

/// Deploys `text` as the stack `st`. The `responses` go before the recorded ones. Errors name the
/// file `st.yml`.
fn deploy(text: &str, flag: &str, responses: &[Exchange]) -> Ran {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("st.yml");
    std::fs::write(&file, text).unwrap();
    let file = file.to_str().unwrap();

    let recorded = [
        responses,
        &exchanges("stack_deploy"),
        &exchanges("stack_checks"),
    ]
    .concat();
    let words = [
        "stack",
        "deploy",
        "--resolve-image=never",
        flag,
        "-c",
        file,
        "st",
    ];
    let mut ran = run_against(recorded, &words, 0);

    ran.err = ran.err.replace(file, "st.yml");
    ran
}

/// The outcome of a command that has printed this error, and made no request for a change.
fn refused(error: &str) -> Ran {
    Ran {
        out: String::new(),
        err: format!("{error}\n"),
        code: 1,
        mismatches: Vec::new(),
    }
}

#[test]
fn the_leaders_refusal_is_located_by_its_field_and_not_by_its_text() {
    let taken = "port '81' is already in use by service 'other' (id-of-other) as an ingress port";
    let mode = "service mode change is not allowed";

    for (mut refusal, error) in [
        (
            json!({"Message": taken, "Field": "ports"}),
            "st.yml:4: services.web.ports: port '81' is already in use by service 'other'",
        ),
        (
            json!({"Message": mode, "Field": "mode"}),
            "st.yml:6: services.web.deploy.mode: service mode change is not allowed: remove the service st_web first",
        ),
        (
            json!({"Message": "port of call", "Field": null}),
            "st.yml:2: services.web: port of call",
        ),
        // An agent of 0.6.0 has no such member.
        (
            json!({"Message": mode}),
            "st.yml:2: services.web: service mode change is not allowed",
        ),
    ] {
        refusal["Kind"] = "service".into();
        refusal["Name"] = "st_web".into();
        let responses = [
            response("GET /services", 200, &json!([service("other", "", 81)])),
            response("POST /swarm.v1/plan", 200, &json!({"Refusal": refusal})),
        ];

        for flag in ["--detach", "--dry-run"] {
            assert_eq!(deploy(STACK, flag, &responses), refused(error), "{flag}");
        }
    }
}

#[test]
fn a_service_comes_after_the_one_whose_port_it_takes_and_two_cannot_exchange_theirs() {
    let stack = |port_of_b: u16| {
        format!(
            "services:\n  a: {{image: i, ports: ['82:80']}}\n  b: {{image: i, ports: ['{port_of_b}:80']}}\n"
        )
    };
    let services = json!([service("st_a", "st", 81), service("st_b", "st", 82)]);
    let listed = response("GET /services", 200, &services);

    // The server notes a request whose body is not the recorded one.
    let plan = exchange(&json!({
        "request": "POST /swarm.v1/plan",
        "status": "HTTP/1.1 200 OK",
        "response_headers": {},
        "response_body": {},
    }));
    let ran = deploy(&stack(83), "--dry-run", &[listed.clone(), plan]);
    let place = |name| ran.mismatches[0].find(name).unwrap();
    assert!(place("st_b") < place("st_a"), "{ran:?}");

    assert_eq!(
        deploy(&stack(81), "--detach", &[listed]),
        refused(
            "st.yml:2: services.a.ports: port '82' is already in use by service 'st_b': \
             services cannot exchange ports in one step, so deploy one of them without its port first"
        )
    );
}

#[test]
fn a_stack_that_is_too_large_for_a_plan_changes_nothing_of_another_stack() {
    let too_large = response("POST /swarm.v1/plan", 413, &json!({"message": "too large"}));

    let services = response(
        "GET /services",
        200,
        &json!([service("st_web", "other", 81)]),
    );
    assert_eq!(
        deploy(STACK, "--detach", &[services, too_large.clone()]),
        refused("st.yml:2: services.web: service st_web already exists outside this stack")
    );

    let config = json!({"ID": "c", "Spec": {"Name": "st_page", "Data": "b2xk"}});
    let configs = response("GET /configs", 200, &json!([config]));
    let text = format!("{STACK}configs:\n  page: {{content: new}}\n");
    assert_eq!(
        deploy(&text, "--detach", &[configs, too_large]),
        refused(
            "st.yml:8: configs.page: config st_page exists outside this stack with other content: \
             declare it as external, or give it another name"
        )
    );
}

#[test]
fn a_dry_run_deploys_nothing_on_dockerd() {
    assert_eq!(
        deploy(STACK, "--dry-run", &[]),
        refused(
            "--dry-run needs a server that computes plans, and dockerd does not. Nothing was changed"
        )
    );
}
