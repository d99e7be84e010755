//! Log drivers of real containers.

use std::os::unix::net::UnixDatagram;

use swarm_model::types::LogDriver;

use super::*;

fn driver(name: &str, options: &[(&str, &str)]) -> LogDriver {
    let options = options.iter();
    LogDriver {
        name: name.into(),
        options: options
            .map(|(name, value)| ((*name).into(), (*value).into()))
            .collect(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_options_of_json_file_bound_the_log_and_mark_its_lines() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    setup.name = "web.1".into();
    setup.spec.env = vec!["COLOUR=blue".into(), "OTHER=x".into()];
    setup.spec.labels = Labels::from([("tier".into(), "front".into())]);
    let options = [
        ("max-size", "2k"),
        ("max-file", "2"),
        ("tag", "{{.Name}}!"),
        ("labels", "tier"),
        ("env", "COLOUR"),
    ];
    setup.log_driver = Some(driver("json-file", &options));
    let script = "i=0; while [ $i -lt 100 ]; do echo line $i; i=$((i+1)); done";
    let (code, printed) = run_script(&executor, "files", &setup, script).await;
    assert_eq!(code, 0);
    assert!(printed.ends_with("line 98\nline 99\n"), "{printed}");
    assert!(!printed.contains("line 1\n"), "the oldest lines are gone");
    let query = LogQuery {
        tail: Some(1),
        ..LogQuery::default()
    };
    let mut lines = executor.logs(&id("files"), &query).await.unwrap();
    let line = within(lines.next()).await.unwrap().unwrap();
    let expected = [("COLOUR", "blue"), ("tag", "web.1!"), ("tier", "front")];
    let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
    assert_eq!(line.attributes, expected.into());

    let buffered = [
        ("mode", "non-blocking"),
        ("compress", "true"),
        ("max-size", "2k"),
        ("max-file", "9"),
    ];
    setup.log_driver = Some(driver("json-file", &buffered));
    let (_code, printed) = run_script(&executor, "buffered", &setup, script).await;
    assert_eq!(printed.lines().count(), 100);
    let log = executor.inspect(&id("buffered")).await.unwrap().log_path;
    let mut gunzip = std::process::Command::new("gzip");
    gunzip
        .arg("-dc")
        .arg(log.unwrap().with_added_extension("2.gz"));
    assert!(
        gunzip
            .output()
            .unwrap()
            .stdout
            .starts_with(b"{\"log\":\"line ")
    );

    setup.log_driver = Some(driver("local", &options[..2]));
    let (_code, printed) = run_script(&executor, "local", &setup, script).await;
    assert!(printed.ends_with("line 98\nline 99\n"), "{printed}");
    assert!(!printed.contains("line 1\n"), "`local` has the same bounds");
}

#[tokio::test(flavor = "multi_thread")]
async fn output_goes_to_syslog_or_nowhere_if_so_asked() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    let path = world.directory.path().join("syslog");
    let address = format!("unixgram://{}", path.display());
    setup.log_driver = Some(driver(
        "syslog",
        &[("syslog-address", &address), ("tag", "web")],
    ));
    let refused = executor.create(&id("early"), &setup).await.unwrap_err();
    let text = "failed to initialize logging driver: Unix syslog delivery error";
    assert_eq!(refused.to_string(), text);

    let server = UnixDatagram::bind(&path).unwrap();
    server.set_read_timeout(Some(DEADLINE)).unwrap();
    let (_code, printed) = run_script(&executor, "syslog", &setup, "echo hello").await;
    assert_eq!(printed, "hello\n", "the node keeps a copy");
    let mut buffer = [0; 200];
    let length = server.recv(&mut buffer).unwrap();
    let text = String::from_utf8_lossy(&buffer[..length]);
    assert!(
        text.contains(" web[") && text.ends_with("]: hello"),
        "{text}"
    );

    setup.log_driver = Some(driver("none", &[]));
    setup.spec.args = shell("echo lost");
    let quiet = id("quiet");
    executor.create(&quiet, &setup).await.unwrap();
    executor.start(&quiet).await.unwrap();
    assert_eq!(within(executor.wait(&quiet)).await.unwrap().code, 0);
    let refused = executor.logs(&quiet, &LogQuery::default()).await;
    let text = "configured logging driver does not support reading";
    assert_eq!(refused.err().unwrap().to_string(), text);
}
