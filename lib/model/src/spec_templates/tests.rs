use alloc::{collections::BTreeMap, vec, vec::Vec};

use super::*;
use crate::{
    fixtures::id,
    types::{Annotations, BindMount, TaskSpec, VolumeMount},
};

fn node() -> NodeDescription {
    NodeDescription {
        hostname: String::from("host7"),
        platform: Platform {
            architecture: String::from("x86_64"),
            os: String::from("linux"),
        },
        ..NodeDescription::default()
    }
}

fn task(container: ContainerSpec) -> Task {
    let labels = [("tier", "front"), ("com.example/x", "1")];
    let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Task {
        id: id("t"),
        service: id("s"),
        node: id("n"),
        service_annotations: Annotations {
            name: String::from("web"),
            labels: labels.into(),
        },
        slot: 3,
        spec: TaskSpec {
            container,
            ..TaskSpec::default()
        },
        ..Task::default()
    }
}

fn filled(task: &Task) -> Result<ContainerSpec, String> {
    let node = &node();
    Context { task, node }.container()
}

#[test]
fn templates_have_dockers_names() {
    for (template, expected) in [
        ("plain } {", "plain } {"),
        ("{{.Node.Hostname}}-{{.Task.Slot}}", "host7-3"),
        (
            "{{.Service.Name}}/{{.Service.ID}}/{{.Node.ID}}/{{.Task.ID}}",
            "web/s000000000000000000000000/n000000000000000000000000/t000000000000000000000000",
        ),
        ("{{.Task.Name}}", "web.3.t000000000000000000000000"),
        (
            "{{.Node.Platform.OS}}/{{.Node.Platform.Architecture}}",
            "linux/x86_64",
        ),
        ("{{.Service.Labels.tier}}", "front"),
        ("{{index .Service.Labels \"com.example/x\"}}", "1"),
        ("[{{index .Service.Labels \"none\"}}]", "[]"),
        (
            "{{if eq .Service.Labels.tier \"front\"}}a{{else}}b{{end}}",
            "a",
        ),
        ("{{join \"-\" .Service.Name .Task.Slot}}", "web-3"),
    ] {
        let task = task(ContainerSpec {
            hostname: template.to_owned(),
            env: vec![format!("X={template}")],
            ..ContainerSpec::default()
        });
        let spec = filled(&task).unwrap();
        assert_eq!(spec.hostname, expected);
        assert_eq!(spec.env, [format!("X={expected}")]);
    }
}

#[test]
fn the_slot_of_a_global_service_is_the_node() {
    let mut task = task(ContainerSpec::default());
    task.slot = 0;
    task.spec.container.hostname = String::from("{{.Task.Slot}}");
    assert_eq!(filled(&task).unwrap().hostname, task.node.as_str());
}

#[test]
fn mounts_are_templates_and_names_of_variables_are_not() {
    let mount = |kind| Mount {
        target: String::from("/data/{{.Task.Slot}}"),
        read_only: false,
        kind,
    };
    let label = (String::from("of"), String::from("{{.Service.Name}}"));
    let volume = MountKind::Volume(VolumeMount {
        source: String::from("data-{{.Task.Slot}}"),
        no_copy: true,
        labels: [label].into(),
        subpath: String::from("{{.Task.Slot}}"),
        ..VolumeMount::default()
    });
    let bind = MountKind::Bind(BindMount {
        source: String::from("/srv/{{.Node.Hostname}}"),
        ..BindMount::default()
    });
    let spec = filled(&task(ContainerSpec {
        mounts: vec![mount(volume), mount(bind)],
        env: vec![String::from("{{.Task.Slot}}"), String::from("{{A}}=1")],
        ..ContainerSpec::default()
    }))
    .unwrap();
    assert_eq!(spec.env, ["{{.Task.Slot}}", "{{A}}=1"]);
    assert!(spec.mounts.iter().all(|mount| mount.target == "/data/3"));
    let kinds: Vec<_> = spec.mounts.into_iter().map(|mount| mount.kind).collect();
    let labels = BTreeMap::from([(String::from("of"), String::from("web"))]);
    let expected = [
        MountKind::Volume(VolumeMount {
            source: String::from("data-3"),
            no_copy: true,
            labels,
            subpath: String::from("3"),
            ..VolumeMount::default()
        }),
        MountKind::Bind(BindMount {
            source: String::from("/srv/host7"),
            ..BindMount::default()
        }),
    ];
    assert_eq!(kinds, expected);
}

#[test]
fn wrong_templates_have_dockers_errors() {
    let hostname = |text: &str| ContainerSpec {
        hostname: text.to_owned(),
        ..ContainerSpec::default()
    };
    let env = |text: &str| ContainerSpec {
        env: vec![text.to_owned()],
        ..ContainerSpec::default()
    };
    let source = |text: &str| ContainerSpec {
        mounts: vec![Mount {
            target: String::from("/x"),
            read_only: false,
            kind: MountKind::Volume(VolumeMount {
                source: text.to_owned(),
                ..VolumeMount::default()
            }),
        }],
        ..ContainerSpec::default()
    };
    for (spec, expected) in [
        (
            hostname("{{.Node.Name}}"),
            "expanding hostname failed: template: expansion:1:7: executing \"expansion\" at <.Node.Name>: \
             can't evaluate field Name",
        ),
        (
            hostname("{{if .Service.Nme}}a{{end}}"),
            "expanding hostname failed: template: expansion:1:13: executing \"expansion\" at <.Service.Nme>: \
             can't evaluate field Nme",
        ),
        (
            env("A={{.Task"),
            "expanding env failed: expanding env \"A={{.Task\": template: expansion:1: unclosed action",
        ),
        (
            env("A={{config \"x\"}}"),
            "expanding env failed: expanding env \"A={{config \\\"x\\\"}}\": \
             template: expansion:1: function \"config\" not defined",
        ),
        (
            source("{{end}}"),
            "expanding mounts failed: expanding mount source \"{{end}}\": \
             template: expansion:1: unexpected {{end}}",
        ),
    ] {
        assert_eq!(filled(&task(spec)).unwrap_err(), expected);
    }
}

#[test]
fn a_secret_or_config_can_contain_others_and_the_environment() {
    let reference = |letter: &str, target: &str| FileReference {
        file: id(letter),
        target: target.to_owned(),
        ..FileReference::default()
    };
    let task = task(ContainerSpec {
        env: vec![String::from("PORT=80"), String::from("PORTS=1")],
        secrets: vec![reference("p", "password"), reference("b", "binary")],
        configs: vec![reference("c", "/etc/motd")],
        ..ContainerSpec::default()
    });
    let contents = |file: &FileId| {
        let bytes: &[u8] = match file.as_str().get(..1) {
            Some("p") => b"hunter2",
            Some("b") => b"\xff\xfe",
            Some("c") => b"hello",
            _ => return None,
        };
        Some(bytes.to_vec().into())
    };
    let node = &node();
    let context = Context { task: &task, node };
    let fill = |text: &[u8]| {
        let filled = context.file(&text.to_vec().into(), &contents);
        filled.map(|data| String::from_utf8(data.bytes().to_vec()).unwrap())
    };
    for (template, expected) in [
        (
            "{{secret \"password\"}}@{{.Node.Hostname}}",
            "hunter2@host7",
        ),
        (
            "{{config \"/etc/motd\"}}:{{env \"PORT\"}}{{env \"NO\"}}",
            "hello:80",
        ),
    ] {
        assert_eq!(fill(template.as_bytes()).as_deref(), Ok(expected));
    }
    for (template, reason) in [
        (
            &b"{{secret \"other\"}}"[..],
            "secret target other not found",
        ),
        (
            b"{{secret \"/etc/motd\"}}",
            "secret target /etc/motd not found",
        ),
        (b"{{secret \"binary\"}}", "not valid UTF-8"),
        (b"\xff{{.Task.ID}}", "not valid UTF-8"),
    ] {
        let error = fill(template).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
    let error = fill(b"{{range secret \"password\"}}{{end}}").unwrap_err();
    assert!(!error.contains("hunter2"), "{error}");
}

#[test]
fn a_template_cannot_occupy_its_host() {
    let letters = "{{$x := \"aaaaaaaaaaaaaaaa\"}}";
    let doubling = "{{$x = print $x $x}}".repeat(64);
    let loops = "{{range $.Service.Labels}}".repeat(90);
    let ends = "{{end}}".repeat(90);
    for (template, reason) in [
        (format!("{letters}{doubling}"), "takes too long"),
        (format!("{loops}x{ends}"), "takes too long"),
        (
            format!("{{{{{}}}}}", "(".repeat(100_000)),
            "nested too deeply",
        ),
        ("{{if true}}".repeat(100_000), "nested too deeply"),
    ] {
        let task = task(ContainerSpec {
            hostname: template,
            ..ContainerSpec::default()
        });
        let error = filled(&task).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

/// The variables with secrets of a task whose secret `db` has the target `password`.
fn with_secret(env: &[&str], content: &[u8]) -> Result<Vec<String>, String> {
    let task = &task(ContainerSpec {
        env: env.iter().map(|it| (*it).to_owned()).collect(),
        secrets: vec![FileReference {
            name: "db".into(),
            target: "password".into(),
            ..FileReference::default()
        }],
        ..ContainerSpec::default()
    });
    let templates = secret_env::templates(&task.spec.container);
    let kept = filled(task)?.env;
    assert!(templates.iter().all(|it| kept.contains(it)), "{kept:?}");
    let context = Context {
        task,
        node: &node(),
    };
    let entries = context.secret_env(&templates, &|_| Some(content.to_vec().into()))?;
    Ok((entries.iter().map(|it| text(it).unwrap().to_owned())).collect())
}

#[test]
fn a_secret_in_a_variable_loses_one_line_ending_and_is_not_escaped_or_expanded() {
    let url = r#"URL=db://{{.Service.Name}}:{{secret "password"}}@db"#;
    for (content, value) in [
        ("p@ss\n", "p@ss"),
        ("p\r\n", "p"),
        ("p\n\n", "p\n"),
        ("p\r", "p\r"),
        ("{{.Task.ID}} é", "{{.Task.ID}} é"),
    ] {
        let entries = with_secret(&[url], content.as_bytes()).unwrap();
        assert_eq!(entries, [format!("URL=db://web:{value}@db")]);
    }
    let others = [
        url,
        "URL=later",
        "A=secret {{.Task.Slot}}",
        r#"B={{"{{secret \"password\"}}"}}"#,
    ];
    assert_eq!(with_secret(&others, b"p").unwrap(), [""; 0]);
}

#[test]
fn a_secret_that_no_variable_can_have_is_refused_by_name_and_never_quoted() {
    let plain = [r#"A={{secret "password"}}"#];
    let longest = vec![b'x'; (128 << 10) - "A=\0".len()];
    assert!(with_secret(&plain, &longest).is_ok());
    for (content, reason) in [
        (&b"planted\0"[..], "the secret db has a NUL byte"),
        (b"planted\xff", "the secret db is not valid UTF-8"),
        (
            &[&longest[..], b"x"].concat(),
            "with the secret db it exceeds Linux's limit of 128 KiB: read the secret's file instead",
        ),
    ] {
        assert_eq!(
            with_secret(&plain, content).unwrap_err(),
            format!("variable A: {reason}")
        );
    }
    let unknown = with_secret(&[r#"A={{secret "db"}}"#], b"planted").unwrap_err();
    assert!(unknown.starts_with("variable A: "), "{unknown}");
    assert!(
        unknown.ends_with("no secret with the target db; it has password"),
        "{unknown}"
    );
    let quoting =
        r#"A={{if eq (secret "password") "planted"}}{{secret (secret "password")}}{{end}}"#;
    assert_eq!(
        with_secret(&[quoting], b"planted").unwrap_err(),
        "variable A: its template fails with the content of the secret db"
    );
    let hostname = filled(&task(ContainerSpec {
        hostname: r#"{{secret "password"}}"#.into(),
        ..ContainerSpec::default()
    }));
    assert!(
        hostname
            .unwrap_err()
            .ends_with("function \"secret\" not defined")
    );
}
