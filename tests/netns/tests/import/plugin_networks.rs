//! A service whose addresses and secret come from plugins that both engines use.

use std::{collections::BTreeSet, fs, path::Path, sync::Mutex};

use serde_json::json;
use swarm_testkit::{
    lab,
    plugin::{Call, MockPlugin, Reply},
    wait,
};

use super::{Both, CONVERGE_TIMEOUT, NEW, assert_says};

fn serve(granted: &Mutex<BTreeSet<String>>, call: &Call) -> Reply {
    let mut granted = granted.lock().unwrap();
    let named = call.body["Address"].as_str().unwrap_or_default();
    Reply::Json(match call.method.as_str() {
        "IpamDriver.RequestPool" => json!({"PoolID": "pool", "Pool": "10.9.0.0/24"}),
        "IpamDriver.RequestAddress" => {
            let all = (1..255).map(|last| format!("10.9.0.{last}"));
            let mut wanted = all.filter(|it| named.is_empty() || it == named);
            match wanted.find(|it| granted.insert(it.clone())) {
                Some(address) => json!({"Address": format!("{address}/24")}),
                None => json!({"Error": "that is taken"}),
            }
        }
        "SecretProvider.GetSecret" => json!({"Value": "MQ=="}),
        _ => json!({}),
    })
}

/// Docker's swarm takes only managed IPAM plugins. This one's socket is a link to the mock's.
fn install_in_docker(both: &Both, socket: &Path) {
    let directory = both.swarm.lab.directory().join("plugin");
    lab::busybox(&directory.join("rootfs")).unwrap();
    let socket = socket.display();
    let script =
        format!("busybox ln -s {socket} /run/docker/plugins/mock.sock; exec busybox sleep 600");
    let types = ["docker.ipamdriver/1.0", "docker.secretprovider/1.0"];
    let config = json!({
        "entrypoint": ["/bin/sh", "-c", script],
        "interface": {"socket": "mock.sock", "types": types},
        "network": {"type": "host"},
    });
    fs::write(directory.join("config.json"), config.to_string()).unwrap();
    both.docker(1, &format!("plugin create mock {}", directory.display()));
    both.docker(1, "plugin enable mock");
}

#[test]
fn a_network_and_a_secret_go_along_with_their_plugins() {
    let both = Both::up(&[NEW]);
    let (path, granted) = (
        both.host(1).plugin_dir().join("mock:latest.sock"),
        Mutex::default(),
    );
    let script = move |call: &Call| serve(&granted, call);
    let kinds = ["IpamDriver", "SecretProvider"];
    let _mock = MockPlugin::serve(&path, &kinds, script);
    install_in_docker(&both, &path);

    // Docker's allocator finds the plugin only by its full name.
    both.docker(
        1,
        "network create --driver overlay --ipam-driver mock:latest lan",
    );
    both.docker(1, "secret create --driver mock:latest key");
    let image = both.swarm.lab.web_image();
    let flags = "--detach --name app --replicas 0 --network lan --secret key";
    both.docker(1, &format!("service create {flags} {image}"));
    let shown = "{{.IPAM.Driver}},{{range.IPAM.Config}}{{.Gateway}}{{end}}";
    let line = format!("network inspect --format {shown} lan");
    let is_allocated = || both.docker(1, &line).starts_with("mock:latest,10.9.0.");
    wait::until_true("Docker's subnet", CONVERGE_TIMEOUT, is_allocated).unwrap();

    let printed = both.ours("import docker --all --dry-run");
    let notes = [
        "every manager needs the IPAM plugin mock",
        "secret key: every manager",
    ];
    assert_says(&printed, &notes);
    both.ours("import docker --all");
    assert_eq!(both.ours(&line), both.docker(1, &line));
    both.ours("service scale --detach app=1");
    let task = both.swarm.until_tasks(1).unwrap().remove(0);
    task.address("10.9.0.").unwrap();
    assert_eq!(task.exec(&["cat", "/run/secrets/key"]).unwrap(), "1");
}
