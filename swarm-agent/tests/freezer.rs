//! The process that freezes containers, with cgroup v2. A host with hybrid cgroups has that too,
//! but freezes its containers with v1.

#![expect(
    clippy::tests_outside_test_module,
    reason = "a test program is all tests"
)]

use std::{
    fs,
    io::Read as _,
    path::Path,
    process::{Command, Stdio},
};

#[test]
fn a_cgroup_of_version_2_is_frozen_until_the_input_ends() {
    let mut roots = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"]
        .map(Path::new)
        .into_iter();
    let name = format!("swarm-freezer-{}", std::process::id());
    let (cgroup, run_dir) = (
        roots.find(|it| it.exists()).unwrap().join(name),
        tempfile::tempdir().unwrap(),
    );
    let mut writer = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
    fs::create_dir(&cgroup).unwrap();
    fs::write(cgroup.join("cgroup.procs"), writer.id().to_string()).unwrap();
    let order = serde_json::json!([{"secs": 60, "nanos": 0}, [cgroup]]);
    fs::write(run_dir.path().join("freeze.json"), order.to_string()).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_swarm-agent"));
    command.arg("freeze").arg("--run-dir").arg(run_dir.path());
    let mut freezer = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let is_ready = freezer
        .stdout
        .as_mut()
        .unwrap()
        .read_exact(&mut [0])
        .is_ok();
    let events = fs::read_to_string(cgroup.join("cgroup.events")).unwrap();
    let ended = freezer.wait_with_output().unwrap();
    let wanted = fs::read_to_string(cgroup.join("cgroup.freeze")).unwrap();
    writer.kill().unwrap();
    writer.wait().unwrap();
    fs::remove_dir(cgroup).unwrap();
    assert!(is_ready && events.contains("frozen 1"), "{events}");
    assert!(wanted == "0\n" && !ended.stdout.is_empty(), "{ended:?}");
}
