//! A service whose volume belongs to a plugin that both engines use.

use std::{
    fs,
    os::unix::{fs::symlink, net::UnixStream},
};

use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};

use super::{Both, NEW, assert_says};
use crate::volumes::mock_plugin::Mock;

#[test]
fn the_volume_of_a_plugin_goes_along_without_a_copy() {
    let both = Both::up(&[NEW]);
    let mock = Mock::on(both.host(1));
    // dockerd has a `/run` of its own.
    let socket = UnixStream::connect(both.host(1).dockerd_socket()).unwrap();
    let pid = getsockopt(&socket, PeerCredentials).unwrap().pid();
    let plugins = format!("/proc/{pid}/root/run/docker/plugins");
    fs::create_dir_all(&plugins).unwrap();
    symlink(&mock.socket, format!("{plugins}/mock.sock")).unwrap();

    both.docker(1, "volume create --driver mock --opt size=1 data");
    assert_eq!(mock.take_calls(), "Capabilities Get Create");
    fs::write(mock.data("data/rows"), "1").unwrap();
    let image = both.swarm.lab.web_image();
    let flags = "--detach --name db --mount src=data,dst=/data";
    both.docker(1, &format!("service create {flags} {image}"));
    both.until_docker_runs(&["db=1/1"]);
    swarm_testkit::wait::until("our node's plugin", super::CONVERGE_TIMEOUT, || {
        let plugins = both.ours("node inspect --format {{.Description.Engine.Plugins}} self");
        anyhow::ensure!(plugins.contains("mock"), "{plugins}");
        Ok(())
    })
    .unwrap();

    let printed = both.ours("import docker --all");
    assert_says(&printed, &["volume data on host1: stays with its plugin"]);
    let task = both.swarm.until_tasks(1).unwrap().remove(0);
    assert_eq!(task.exec(&["cat", "/data/rows"]).unwrap(), "1");
    let shown = both.ours("volume inspect --format {{.Driver}},{{.Options.size}} data");
    assert_eq!(shown, "mock,1");
    mock.until_has(1, 1);

    both.ours("import docker --undo --all");
    both.until_docker_runs(&["db=1/1"]);
    mock.until_has(1, 1);
    assert_eq!(fs::read_to_string(mock.data("data/rows")).unwrap(), "1");
}
