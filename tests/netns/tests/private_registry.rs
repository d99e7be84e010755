//! A second registry on a host, with the images of the lab's. It wants a password.

use std::{fs, path::Path};

use swarm_testkit::{
    http,
    lab::{Host, write_script},
    wait,
};
use swarm_tests_netns::CONVERGE_TIMEOUT;

use crate::background::Background;

pub(crate) const PRIVATE: &str = "127.0.0.1:5001";
/// The password is `sesame`.
const USERS: &str = "user:$2b$04$abcdefghijklmnopqrstuuinwY/tkBVrn3xrxQI/TgnMHhkvl85RW\n";
const HELPER: &str = "#!/bin/sh\necho '{\"Username\":\"user\",\"Secret\":\"sesame\"}'\n";

/// Starts the registry, and writes a client's configuration whose credential helper knows the
/// password.
pub(crate) fn start(host: &Host, directory: &Path) -> Background {
    let shown = directory.display();
    let settings = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {shown}/registry/blobs}}}}\n\
         auth: {{htpasswd: {{realm: lab, path: {shown}/users}}}}\nhttp: {{addr: '{PRIVATE}'}}\n"
    );
    fs::write(directory.join("private.yml"), settings).unwrap();
    fs::write(directory.join("users"), USERS).unwrap();
    fs::write(directory.join("config.json"), r#"{"credsStore": "lab"}"#).unwrap();
    write_script(directory, "docker-credential-lab", HELPER).unwrap();
    let mut registry = host.netns().command("docker-registry");
    registry.arg("serve").arg(directory.join("private.yml"));
    let registry = Background::start(&mut registry, directory.join("private.log"));
    let round_trip = || http::request("GET", PRIVATE.parse()?, "/v2/", &[], &[]);
    let response = wait::until("the registry", CONVERGE_TIMEOUT, || {
        host.netns().run(round_trip)
    });
    assert_eq!(response.unwrap().status, 401);
    registry
}
