//! `service exec` from a manager that does not lead into tasks on other nodes.

use std::{
    fs::File,
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, Command, Output, Stdio},
    thread,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{netns::run, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task, pty::Pty, run_with_stdin};

use crate::refusal;

const FOLLOWER: usize = 2;
const WORKER: usize = 3;

/// `service exec FLAGS --node WORKER web sh -c SCRIPT` on the follower.
fn exec(swarm: &Swarm, flags: &[&str], script: &str) -> Command {
    let mut client = swarm.lab.host(FOLLOWER).swarm_command();
    client.args(["service", "exec", "--node", swarm.lab.host(WORKER).name()]);
    client.args(flags).args(["web", "sh", "-c", script]);
    client
}

fn texts(output: &Output) -> (Option<i32>, String, String) {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let code = output.status.code();
    (code, text(&output.stdout), text(&output.stderr))
}

/// Starts a command that reads nothing, and returns when it runs.
fn sleeper(swarm: &Swarm, seconds: u32) -> Child {
    let mut client = exec(swarm, &["-i"], &format!("echo up; sleep {seconds}; true"));
    let piped = client.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = piped.stderr(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    let mut output = BufReader::new(child.stdout.as_mut().unwrap());
    output.read_line(&mut line).unwrap();
    assert_eq!(line, "up\n");
    child
}

fn until_sleeps(task: &Task, seconds: u32, sleeps: bool) {
    let what = format!("`sleep {seconds}` to run: {sleeps}");
    let command = format!(" sleep {seconds}\n");
    let is_so = || task.exec(&["ps"]).unwrap().contains(&command) == sleeps;
    wait::until_true(&what, CONVERGE_TIMEOUT, is_so).unwrap();
}

fn ended(mut client: Child) -> (Option<i32>, String, String) {
    let has_ended = || client.try_wait().unwrap().is_some();
    wait::until_true("the client to end", CONVERGE_TIMEOUT, has_ended).unwrap();
    texts(&client.wait_with_output().unwrap())
}

#[test]
fn a_command_runs_in_a_task_on_any_node_and_ends_clearly() {
    let mut swarm = Swarm::up_with(3, 2).unwrap();
    let tasks = swarm.create("web", 3, &["--init"]).unwrap();
    let task = tasks.iter().find(|task| task.host == WORKER).unwrap();
    chooses_a_task(&swarm, &tasks);
    carries_streams_and_exit_codes(&swarm);
    has_a_terminal(&swarm, task);

    // The client goes away while its input is backed up.
    let mut client = sleeper(&swarm, 1001);
    let mut input = client.stdin.take().unwrap();
    input.write_all(&vec![0; 1 << 20]).unwrap();
    let writer = thread::spawn(move || input.write_all(&vec![0; 32 << 20]).unwrap_err());
    until_sleeps(task, 1001, true);
    client.kill().unwrap();
    client.wait().unwrap();
    writer.join().unwrap();
    until_sleeps(task, 1001, false);

    run(&mut exec(&swarm, &["--detach"], "sleep 1002; true")).unwrap();
    let client = sleeper(&swarm, 1003);
    let leader = Pid::from_raw(swarm.manager().manager_pid().unwrap());
    kill(leader, Signal::SIGKILL).unwrap();
    let (code, _, error) = ended(client);
    assert!(
        code == Some(255) && error.contains("lost the connection"),
        "{error}"
    );
    until_sleeps(task, 1003, false);
    until_sleeps(task, 1002, true);
    until_sleeps(task, 1005, true); // its client has detached

    let works = || run(&mut exec(&swarm, &[], "true"));
    wait::until("a leader", CONVERGE_TIMEOUT, works).unwrap();
    let client = sleeper(&swarm, 1004);
    swarm.lab.host_mut(WORKER).kill_agent().unwrap();
    let (code, _, error) = ended(client);
    assert!(
        code == Some(255) && error.contains("its agent is not connected"),
        "{error}"
    );
}

fn chooses_a_task(swarm: &Swarm, tasks: &[Task]) {
    let manager = swarm.lab.host(FOLLOWER);
    let hostname = |name: &str| {
        manager
            .swarm(&["service", "exec", name, "hostname"])
            .unwrap()
    };
    let mut seen = ["web.1", "web.2", "web.3"].map(hostname);
    assert_eq!(hostname("web"), seen[0]);
    let words = ["service", "ps", "--quiet", "--filter", "name=web.2", "web"];
    let id = manager.swarm(&words).unwrap();
    assert_eq!(hostname(id.trim()), seen[1]);
    assert_eq!(hostname(&format!("web.2.{}", id.trim())), seen[1]);
    let names = tasks
        .iter()
        .map(|task| format!("{}\n", &task.container[..12]));
    let mut names: Vec<_> = names.collect();
    names.sort();
    seen.sort();
    assert_eq!(names, seen);

    for (host, name, text) in [
        (FOLLOWER, "web.4", "web.4 has no running task"),
        (FOLLOWER, &tasks[1].container, "no such task or service"),
        (WORKER, "web", "This node is not a swarm manager"),
    ] {
        let refused = refusal(swarm.lab.host(host), &["service", "exec", name, "true"]);
        assert!(refused.contains(text), "{refused}");
    }
}

fn carries_streams_and_exit_codes(swarm: &Swarm) {
    let flags = ["-i", "-e", "A=b", "-u", "7", "-w", "/tmp"];
    let client = exec(swarm, &flags, "cat; echo $A $(id -u) $PWD >&2; exit 42");
    let output = run_with_stdin(client, &[], "input").unwrap();
    assert_eq!(
        texts(&output),
        (Some(42), "input".into(), "b 7 /tmp\n".into())
    );

    // Many times the window of stdin.
    let sent: Vec<u8> = (0..=250).cycle().take(8 << 20).collect();
    let file = swarm.lab.directory().join("input");
    std::fs::write(&file, &sent).unwrap();
    let mut client = exec(swarm, &["-i"], "cat");
    let output = client.stdin(File::open(file).unwrap()).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && output.stdout == sent, "{errors}");

    for (program, code) in [("nosuch", 127), ("/etc/hostname", 126)] {
        let mut client = swarm.manager().swarm_command();
        let output = client.args(["service", "exec", "web", program]).output();
        assert_eq!(output.unwrap().status.code(), Some(code), "{program}");
    }
}

fn has_a_terminal(swarm: &Swarm, task: &Task) {
    let mut pty = Pty::open().unwrap();
    let mode = pty.stty(&["--save"]).unwrap();
    let script = "while read line; do busybox stty size; [ $line = go ] && sleep 1005; done";
    let mut client = exec(swarm, &["-it", "--detach-keys", "ctrl-x"], script);
    let client = pty.spawn(&mut client).unwrap();
    pty.until_shown("size\r", "30 100\r\n").unwrap();
    pty.stty(&["rows", "40", "cols", "120"]).unwrap();
    kill(Pid::from_raw(client.id().cast_signed()), Signal::SIGWINCH).unwrap();
    pty.until_shown("size\r", "40 120\r\n").unwrap();
    pty.press("go\r").unwrap();
    until_sleeps(task, 1005, true);
    pty.press("\x18").unwrap();
    assert!(ended(client).2.contains("read escape sequence"));
    assert_eq!(pty.stty(&["--save"]).unwrap(), mode);
}
