//! Nodes report their plugins, and tasks go only where theirs are.

use std::fs;

use anyhow::ensure;
use serde_json::json;
use swarm_testkit::{
    lab::{Host, Lab, Plan},
    plugin::{MockPlugin, Reply},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

/// A volume plugin that has every volume, in one directory.
fn serve(host: &Host) -> MockPlugin {
    let directory = host.state_dir().with_file_name("disks");
    fs::create_dir_all(&directory).unwrap();
    let socket = host.plugin_dir().join("disks.sock");
    MockPlugin::serve(&socket, &["VolumeDriver"], move |call| {
        Reply::Json(json!({
            "Capabilities": {"Scope": "local"},
            "Volume": {"Name": call.body["Name"]},
            "Mountpoint": directory,
        }))
    })
}

fn until_shown(host: &Host, words: &[&str], is_wanted: impl Fn(&str) -> bool) {
    wait::until(&words.join(" "), CONVERGE_TIMEOUT, || {
        let shown = host.docker(words)?;
        ensure!(is_wanted(shown.trim()), "{shown}");
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_task_waits_until_a_node_has_its_plugin() {
    let lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    let swarm = Swarm::on(lab).unwrap();
    let (manager, worker) = (swarm.manager(), swarm.lab.host(2));
    let _hanging = MockPlugin::serve(&worker.plugin_dir().join("a.sock"), &[], |_| Reply::Hang);
    let (mount, image) = (
        "--mount=src=data,dst=/data,volume-driver=disks",
        swarm.lab.web_image(),
    );
    let create = |how| manager.swarm(&["service", "create", how, "--name=db", mount, &image]);
    let why = "no suitable node (missing plugin on 2 nodes)";
    let preview = create("--dry-run").unwrap();
    assert!(preview.contains(why), "{preview}");
    create("--detach").unwrap();
    let format = "--format={{.Node}} {{.CurrentState}} {{.Error}}";
    let tasks = ["service", "ps", "--no-trunc", format, "db"];
    until_shown(manager, &tasks, |it| it.contains(why));

    let plugin = serve(worker);
    until_shown(manager, &tasks, |it| it.starts_with("host2 Running"));
    let format = r#"--format={{range .Description.Engine.Plugins}}{{if eq .Type "Volume"}}{{.Name}} {{end}}{{end}}"#;
    let inspect = ["node", "inspect", format, "host2"];
    assert_eq!(manager.docker(&inspect).unwrap().trim(), "disks local");
    let info = |host: &Host| host.docker(&["info", "--format={{.Plugins.Volume}}"]);
    assert_eq!(info(worker).unwrap().trim(), "[disks local]");
    assert_eq!(info(manager).unwrap().trim(), "[local]");

    drop(plugin);
    until_shown(manager, &inspect, |it| it == "local");
    let shown = manager.docker(&tasks).unwrap();
    assert!(shown.starts_with("host2 Running"), "{shown}");
}
