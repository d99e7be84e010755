//! How the agent's commands print.

#![expect(
    clippy::tests_outside_test_module,
    reason = "a test program is all tests"
)]

use std::{
    fs::File,
    io::{self, Read as _},
    process::Command,
};

#[test]
fn a_command_ends_quietly_when_its_output_is_closed() {
    let (reader, writer) = io::pipe().unwrap();
    drop(reader); // as after `| head`
    let mut probe = Command::new(env!("CARGO_BIN_EXE_swarm-agent"));
    let output = probe
        .args(["datapath", "probe"])
        .stdout(writer)
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    assert_eq!(output.status.code(), Some(141), "as after SIGPIPE");
}

/// The agent refuses to start without root's rights, and writes the reason to a terminal.
#[test]
fn a_terminal_shows_colours_unless_no_color_forbids_them() {
    for (no_color, coloured) in [("", true), ("1", false)] {
        let terminal = nix::pty::openpty(None, None).unwrap();
        let mut agent = Command::new("setpriv");
        agent
            .args(["--reuid=65534", "--regid=65534", "--clear-groups"])
            .arg(env!("CARGO_BIN_EXE_swarm-agent"))
            .env("NO_COLOR", no_color)
            .stderr(terminal.slave);
        assert!(!agent.status().unwrap().success());
        drop(agent); // the last handle of the terminal's other end
        let mut said = Vec::new();
        // A terminal ends with EIO. One read may return only the first of several lines.
        let end = File::from(terminal.master).read_to_end(&mut said);
        assert_eq!(end.unwrap_err().raw_os_error(), Some(libc::EIO));
        let said = String::from_utf8_lossy(&said);
        assert!(said.contains("must be run as root"), "{said}");
        assert_eq!(said.contains('\x1b'), coloured, "{said:?}");
    }
}

#[test]
fn the_standby_resolver_of_an_agent_without_tasks_ends_silently() {
    let directory = tempfile::tempdir().unwrap();
    let mut standby = Command::new(env!("CARGO_BIN_EXE_swarm-agent"));
    standby
        .arg("--run-dir")
        .arg(directory.path())
        .arg("stand-in");
    let ended = standby.output().unwrap();
    assert!(
        ended.status.success() && ended.stderr.is_empty(),
        "{ended:?}"
    );
}
