//! What is refused, always with file, line and field.

use super::super::schema::{FILE, Scalar, Shape};
use super::*;

/// Every place in the schema: the text before and after its value, its name, and its shape.
fn places(
    shape: &'static Shape,
    around: [&str; 2],
    field: &str,
    all: &mut Vec<([String; 2], String, &'static Shape)>,
) {
    let [before, after] = around;
    let mut member = |name: &str, open: &str, close: &str, shape| {
        let around = [format!("{before}{open}"), format!("{close}{after}")];
        let field = format!("{field}.{name}");
        all.push((around.clone(), field.clone(), shape));
        places(shape, [&around[0], &around[1]], &field, all);
    };
    match shape {
        Shape::Any | Shape::Scalar(_) | Shape::Refused(_) => {}
        Shape::List(item) => member("0", "[", "]", *item),
        Shape::Named(named) => member("k", "{k: ", "}", *named),
        Shape::Fields(fields) => {
            for (name, shape) in *fields {
                let others = fields.iter().filter(|(other, _)| other != name);
                let required = others.filter(|(_, it)| matches!(it, Shape::Required(_)));
                let required =
                    required.map(|(name, it)| format!(", {name}: {}", json!(sample(it))));
                let close = required.collect::<Vec<_>>().concat() + "}";
                member(name, &format!("{{{name}: "), &close, shape);
            }
        }
        Shape::Short(_, _, inner)
        | Shape::Required(inner)
        | Shape::Ignored(inner, _)
        | Shape::Meaningless(inner) => {
            places(inner, around, field, all);
        }
    }
}

/// Values that a field of this shape cannot have.
fn wrong_values(shape: &Shape) -> Vec<&'static str> {
    let nested = ["[[x]]", "[{k: [x]}]", "{k: [[x]]}"];
    let own: &[&str] = match shape {
        Shape::Any => return Vec::new(),
        Shape::Required(inner) | Shape::Ignored(inner, _) | Shape::Meaningless(inner) => {
            return wrong_values(inner);
        }
        Shape::Named(Shape::Any) | Shape::Short(_, _, Shape::Named(Shape::Any)) => {
            return vec!["[x]"];
        }
        Shape::Scalar(Scalar::Text) => &["[x]", "[]", "{k: x}", "{}"],
        Shape::Scalar(_) => &["x", "[1]", "[]", "{k: 1}", "{}"],
        Shape::List(_) => &["x", "1", "true", "{k: x}", "{}", "[~]"],
        Shape::Named(_) => &["x", "1", "true", "[x]", "[]"],
        Shape::Fields(_) => &["x", "1", "true", "[x]", "[]", "{k: x}"],
        Shape::Short(..) => &["[~]"],
        Shape::Refused(_) => &["x", "1", "true", "[x]", "{k: x}"],
    };
    [own, &nested].concat()
}

#[test]
fn every_field_of_a_wrong_shape_is_refused_with_its_line() {
    let mut all = Vec::new();
    places(&FILE, ["", ""], "", &mut all);
    assert!(all.len() > 250, "{}", all.len());
    let mut missed = Vec::new();
    for ([before, after], field, shape) in all {
        for wrong in wrong_values(shape) {
            let outcome = planned(&format!("\n\n{before}{wrong}{after}")).map(drop);
            let named = format!("stdin:3: {}", &field[1..]);
            // The form of old files, without the name.
            let is_valid = field.ends_with(".external") && wrong == "{}";
            if !is_valid && !outcome.as_ref().is_err_and(|it| it.starts_with(&named)) {
                missed.push(format!("{field}: {wrong}: {outcome:?}"));
            }
        }
    }
    assert_eq!(missed, [""; 0]);
}

/// A value for every field that a swarm does not refuse.
fn sample(shape: &Shape) -> Option<Value> {
    Some(match shape {
        Shape::Any | Shape::Refused(_) => return None,
        Shape::Scalar(Scalar::Bool) => false.into(),
        Shape::Scalar(Scalar::Duration) => "1s".into(),
        Shape::Scalar(Scalar::Word(words)) => words[0].into(),
        Shape::Scalar(_) => 1.into(),
        Shape::List(item) => json!([sample(item)?]),
        Shape::Named(member) => json!({"k": sample(member)?}),
        Shape::Fields(fields) => {
            let read_earlier = ["env_file", "extends", "include", "profiles"];
            let has_few_values = [
                "host_ip",
                "ipc",
                "isolation",
                "network_mode",
                "security_opt",
                "userns_mode",
            ];
            let fields = fields
                .iter()
                .filter(|(name, _)| !read_earlier.contains(name) && !has_few_values.contains(name));
            fields
                .filter_map(|(name, shape)| Some((*name, sample(shape)?)))
                .collect()
        }
        Shape::Short(_, _, inner)
        | Shape::Required(inner)
        | Shape::Ignored(inner, _)
        | Shape::Meaningless(inner) => sample(inner)?,
    })
}

#[test]
fn every_field_of_the_schema_is_in_the_model_or_named_in_a_warning() {
    let document = load(1, &[("a.yml", &sample(&FILE).unwrap().to_string())]).unwrap();
    let (stack, _) = document.stack("st").unwrap();
    let (_, service) = stack.document.root.members("services").next().unwrap();
    serde_json::from_value::<super::super::model::Service>(service.to_json()).unwrap();
}

/// The fields of a service, `=>`, and the error after the name of the file.
const OF_A_SERVICE: &str = r#"
environment:\n  - A=b\n  - PASSWORD: x => 6: services.web.environment.1 must be a string, not a mapping
networks:\n  - n:\n      aliases: [a] => 5: services.web.networks.0 must be a string, not a mapping
deploy:\n  labels:\n    - a: b => 6: services.web.deploy.labels.0 must be a string, not a mapping
environment: A=b => 4: services.web.environment must be a list or a mapping, not "A=b"
profiles: debug => 4: services.web.profiles must be a list, not "debug"
enviroment: {A: b} => 4: services.web.enviroment is an unknown field: did you mean environment?
frobnicate: => 4: services.web.frobnicate is an unknown field
image: b => 4: services.web.image is already defined on line 3
mem_limit: 5 => 4: services.web.mem_limit is not supported in a swarm: set resource limits using deploy.resources
deploy:\n  replicas: $NONE => 5: services.web.deploy.replicas must be a whole number of 0 or more, not ""
stop_grace_period: 30 => 4: services.web.stop_grace_period must be a duration such as 30s or 1m30s, not "30"
secrets: [{source: s, mode: '0980'}] => 4: services.web.secrets.0.mode must be an octal mode such as 0440, not "0980"
ulimits: {nofile: {soft: 1}} => 4: services.web.ulimits.nofile.hard is required
ports: [{published: 9-8, target: 80}] => 4: services.web.ports.0.published must be a port or a range of ports up to 65535, not "9-8"
ports: [{published: 1-3, target: 1-2}] => 4: services.web.ports.0: the ranges of published and target ports differ in length
ports: [x:80:80] => 4: services.web.ports.0: invalid IP address: x
volumes: [a:b:c:d] => 4: services.web.volumes.0: invalid spec: a:b:c:d: too many colons
volumes: [':/x'] => 4: services.web.volumes.0: invalid spec: :/x: empty section between colons
tmpfs: /t:sise=1m => 4: services.web.tmpfs.0: invalid tmpfs option "sise=1m"
dns: !other [a] => 4: services.web.dns: the tag !other is not supported: quote a value that begins with !
dns: [!reset a] => 4: services.web.dns.0: !reset and !override are for fields, not for the items of a list
hostname: {{.Node.ID}} => 4: services.web.hostname: a key must be a string: quote a value that begins with {{
user: ${NONE:?who} => 4: services.web.user: required variable NONE is missing a value: who
extends: db => 4: services.web.extends: service "db" not found
user: *u => 4: invalid YAML in column 11: an alias (*name) needs an earlier anchor (&name): quote a value that begins with * or &
user: a: b => 4: invalid YAML in column 12: a colon is not expected here: check the indentation, and quote values that contain ": "
volumes:\n  - v:/v\n  - x:/x => 6: services.web.volumes.1.source: undefined volume "x"
secrets: [x] => 4: services.web.secrets.0.source: undefined secret "x"
networks:\n  - n\n  - x => 6: services.web.networks.x: undefined network "x"
ports:\n  - 80:80\n  - 81:81\n  - 80:82 => 7: services.web.ports.2: duplicate published ports provided
ports: [80/sctp] => 4: services.web.ports.0: "sctp" is not supported: ports lead to tasks with TCP and UDP
user: u\ndeploy:\n  replicas: 2\n  resources:\n    limits: {cpus: 1, memory: 1k} => 8: services.web.deploy.resources.limits.memory: invalid memory value 1024: Must be at least 4MiB
"#;

#[test]
fn errors_name_file_line_and_field() {
    let rows = OF_A_SERVICE
        .lines()
        .filter_map(|row| row.split_once(" => "));
    let (found, expected): (Vec<_>, Vec<_>) = rows
        .map(|(fields, error)| {
            let found = planned(&web(&fields.replace("\\n", "\n"))).unwrap_err();
            (found, format!("stdin:{error}"))
        })
        .filter(|(found, expected)| found != expected)
        .unzip();
    assert_eq!(found, expected);
}

#[test]
fn what_a_manager_would_refuse_is_found_without_one() {
    let long = format!("services: {{{}: {{image: a}}}}", "a".repeat(61));
    let on_network =
        |settings| web("networks: [n]").replace("{n: }", &format!("{{n: {settings}}}"));
    for (text, error) in [
        ("[a]", "stdin:1: the file must be a mapping, not a list"),
        ("# nothing", "- is empty"),
        (
            "services: {a: {user: u}}",
            "stdin:1: services.a: no image specified",
        ),
        (
            "services: {a: {image: 'A B'}}",
            "stdin:1: services.a.image: \"A B\" is not a valid repository/tag",
        ),
        (&long, "must be 63 characters or fewer"),
        (
            "services:\n  a: {image: a, ports: ['80:80']}\n  b: {image: a, ports: ['80:81']}",
            "stdin:3: services.b.ports.0: port '80' is already in use by service 'a' as an ingress port",
        ),
        (
            &web("environment: [A=b, 'B={{.Nothing}}']"),
            "stdin:4: services.web.environment.B: ",
        ),
        (
            &web("logging: {driver: json-file, options: {nothing: x}}"),
            "stdin:4: services.web.logging",
        ),
        (
            &web("deploy: {placement: {constraints: [x]}}"),
            "stdin:4: services.web.deploy.placement.constraints.0: ",
        ),
        (
            &on_network("{driver: bridge}"),
            "stdin:7: networks.n.driver: \"bridge\" is not supported",
        ),
        (
            &on_network("{ipam: {config: [{subnet: 10.0.0.0/31}]}}"),
            "stdin:7: networks.n.ipam.config.0.subnet: invalid subnet",
        ),
        (
            "configs: {c: {content: ''}}",
            "stdin:1: configs.c: config data must be larger than 0",
        ),
        (
            "secrets: {s: {environment: NONE}}",
            "stdin:1: secrets.s.environment: environment variable \"NONE\" is not set",
        ),
        (
            "secrets: {s: {driver: vault, content: x}}",
            "stdin:1: secrets.s.content: cannot be combined with driver",
        ),
        (
            "secrets: {s: {driver_opts: {a: b}, content: x}}",
            "secret driver must have a name",
        ),
        (
            "configs: {c: {driver: vault}}",
            "a config cannot have a driver",
        ),
        (
            "secrets: {s: }",
            "stdin:1: secrets.s must have exactly one of",
        ),
    ] {
        let found = planned(text).unwrap_err();
        assert!(found.contains(error), "{found}");
    }
}
