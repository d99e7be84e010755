//! On a host where the agent cannot work, it says why and what to do, exits with 1 and leaves
//! nothing behind.

#![expect(
    clippy::unwrap_used,
    clippy::tests_outside_test_module,
    reason = "a test fails by panicking, and a test program is all tests"
)]

use std::{
    path::Path,
    process::{Command, Output},
};

/// Runs the agent with its files below `dir`, started by the command `wrapper`. It must end by
/// itself.
fn agent(wrapper: &[&str], dir: &Path, options: &[&str]) -> Output {
    let (program, arguments) = wrapper.split_first().unwrap();
    Command::new("timeout")
        .arg("60")
        .arg(program)
        .args(arguments)
        .arg(env!("CARGO_BIN_EXE_swarm-agent"))
        .arg("--state-dir")
        .arg(dir.join("state"))
        .arg("--run-dir")
        .arg(dir.join("run"))
        .arg("--bpffs")
        .arg(dir.join("bpf"))
        .env("SWARM_PLUGIN_SOCKET_DIR", dir.join("plugins"))
        .env("SWARM_PLUGIN_SPEC_DIRS", dir.join("plugins"))
        .args(options)
        .output()
        .unwrap()
}

#[track_caller]
fn assert_refuses(wrapper: &[&str], options: &[&str], texts: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    // World-writable, so that an agent without root's rights could leave something behind.
    nix::sys::stat::fchmodat(
        nix::fcntl::AT_FDCWD,
        dir.path(),
        nix::sys::stat::Mode::from_bits_truncate(0o777),
        nix::sys::stat::FchmodatFlags::FollowSymlink,
    )
    .unwrap();
    let output = agent(wrapper, dir.path(), options);
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(!said.contains('\x1b'), "colours in a file: {said}");
    for text in texts {
        assert!(said.contains(text), "{text:?} is not in: {said}");
    }
    let left: Vec<_> = dir.path().read_dir().unwrap().flatten().collect();
    assert!(left.is_empty(), "left behind: {left:?}");
}

#[test]
fn without_root() {
    assert_refuses(
        &[
            "setpriv",
            "--reuid=65534",
            "--regid=65534",
            "--clear-groups",
        ],
        &[],
        &["swarm-agent must be run as root"],
    );
}

#[test]
fn with_root_but_without_its_capabilities() {
    assert_refuses(
        &[
            "setpriv",
            "--bounding-set=-net_admin,-bpf,-sys_admin,-perfmon",
        ],
        &[],
        &["NET_ADMIN"],
    );
}

#[test]
fn on_an_old_kernel_only_if_its_trial_fails() {
    let (old, options) = (["setarch", "--uname-2.6"], ["--containerd", "/nonexistent"]);
    assert_refuses(&old, &options, &["is untested", "is containerd running?"]);
    assert_refuses(
        &[old, ["unshare", "-Urn"]].concat(),
        &options,
        &["in a user namespace"],
    );
}

#[test]
fn without_containerd() {
    assert_refuses(
        &["env"],
        &["--containerd", "/nonexistent/containerd.sock"],
        &[
            "is containerd running? Its socket is named with --containerd (now /nonexistent/containerd.sock)",
            "cannot connect to containerd at /nonexistent/containerd.sock",
        ],
    );
}

#[test]
fn no_log_filter_hides_the_fatal_error_which_names_the_variable() {
    for filter in ["warning", "verbose", "off"] {
        let filter = format!("SWARM_LOG={filter}");
        let wrapper = ["env", &filter, "SWARM_CONTAINERD=/nonexistent"];
        assert_refuses(&wrapper, &[], &["is named with SWARM_CONTAINERD"]);
    }
}

#[test]
fn check_validates_the_units_file_and_a_subcommands_help_is_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let script =
        r#"mount -t tmpfs none /etc/default && echo "$0" >/etc/default/swarm-agent && "$@""#;
    let file = "export SWARM_LOG=debug\nSWARM_TLS_ADR=1\nSWARM_METRICS_ADDR='9323'\nSWARM_CONTAINERD=/none\nSWARM_API_GROUP=nope\nSWARM_MANAGER_USER=nope\nSWARM_LOG_DRIVER=fluent";
    let output = agent(
        &["unshare", "-mn", "sh", "-c", script, file],
        dir.path(),
        &["check"],
    );
    let table = String::from_utf8(output.stdout).unwrap();
    for (verdict, text) in [
        ("FAIL", "SWARM_API_GROUP"),
        ("FAIL", "SWARM_MANAGER_USER"),
        ("warn", "SWARM_LOG_DRIVER: fluent is not built in"),
        ("warn", "line 1 is ignored"),
        ("warn", "did you mean SWARM_TLS_ADDR?"),
        ("FAIL", "\"9323\" for SWARM_METRICS_ADDR"),
    ] {
        let is_it = |row: &str| row.contains(verdict) && row.contains(text);
        assert!(table.lines().any(is_it), "{table}");
    }
    let help = agent(&["env"], dir.path(), &["datapath", "drops", "--help"]);
    let help = String::from_utf8(help.stdout).unwrap();
    assert!(
        help.contains("--format") && !help.contains("SWARM_"),
        "{help}"
    );
}
