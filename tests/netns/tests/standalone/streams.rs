//! The streams and files of standalone containers, with Docker's client on pipes and on a terminal.

use std::{
    fs::{self, File},
    io::{Read, Write},
    os::unix::net::UnixStream,
    process::{Child, Stdio},
    sync::mpsc,
    thread,
};

use anyhow::Context as _;
use nix::pty::{Winsize, openpty};
use swarm_testkit::{
    lab::{Host, Lab, Plan},
    wait,
};
use swarm_tests_netns::CONVERGE_TIMEOUT;

/// A running `docker` command.
struct Session {
    child: Child,
    input: Option<Box<dyn Write>>,
    output: mpsc::Receiver<Vec<u8>>,
    unread: Vec<u8>,
}

impl Session {
    fn on_pipes(host: &Host, words: &[&str]) -> Self {
        let mut docker = host.docker_command();
        docker
            .args(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = docker.spawn().unwrap();
        let (input, output) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        Self::new(child, input, output)
    }

    /// The terminal has 31 rows and 97 columns.
    fn on_terminal(host: &Host, words: &[&str]) -> Self {
        let size = Winsize {
            ws_row: 31,
            ws_col: 97,
            ws_xpixel: 0,
            ws_ypixel: 0,
        };
        let terminal = openpty(&size, None).unwrap();
        let end = || terminal.slave.try_clone().unwrap();
        // Clients before 23.0 send the size only after the start.
        let mut docker = host.docker_with_plugins().unwrap();
        let child = docker
            .args(words)
            .stdin(end())
            .stdout(end())
            .stderr(end())
            .spawn();
        let master = File::from(terminal.master);
        Self::new(child.unwrap(), master.try_clone().unwrap(), master)
    }

    fn new(
        child: Child,
        input: impl Write + 'static,
        mut output: impl Read + Send + 'static,
    ) -> Self {
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = output.read(&mut buffer)
                && sender.send(buffer[..count].to_vec()).is_ok()
            {}
        });
        Self {
            child,
            input: Some(Box::new(input)),
            output: receiver,
            unread: Vec::new(),
        }
    }

    fn send(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        let input = self.input.as_mut().unwrap();
        input.write_all(bytes.as_ref()).unwrap();
        self
    }

    /// Skips the output up to the end of `text`.
    #[track_caller]
    fn expect(&mut self, text: &str) -> &mut Self {
        loop {
            let mut windows = self.unread.windows(text.len());
            if let Some(at) = windows.position(|window| window == text.as_bytes()) {
                self.unread.drain(..at + text.len());
                return self;
            }
            let Ok(chunk) = self.output.recv_timeout(CONVERGE_TIMEOUT) else {
                panic!("no {text:?} in {:?}", String::from_utf8_lossy(&self.unread));
            };
            self.unread.extend(chunk);
        }
    }

    #[track_caller]
    fn exit_code(&mut self) -> i32 {
        let ended = || self.child.try_wait()?.context("it runs");
        let status = wait::until("the client to exit", CONVERGE_TIMEOUT, ended);
        status.unwrap().code().unwrap()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        drop(self.child.kill().and_then(|()| self.child.wait()));
    }
}

fn lab() -> (Lab, String) {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    let image = lab.web_image();
    lab.host(1).docker(&["pull", &image]).unwrap();
    (lab, image)
}

#[test]
fn a_shell_is_left_with_the_detach_keys_and_found_again_after_the_agent_was_killed() {
    let (mut lab, image) = lab();
    let host = lab.host(1);
    let shell = ["sh", "-c", "busybox stty size; PS1='> ' exec sh"];
    let run = [&["run", "-it", "--name", "shell", &image], &shell[..]].concat();
    let mut client = Session::on_terminal(host, &run);
    client
        .expect("31 97")
        .expect("> ")
        .send("A=4; echo $((A+1))x\r")
        .expect("5x");
    assert_eq!(client.send("\x10\x11").exit_code(), 0);
    // Docker's client keeps the keys to itself; other clients leave them to the engine.
    let mut socket = UnixStream::connect(host.socket()).unwrap();
    let request = "POST /containers/shell/attach?stream=1&stdin=1 HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n\x10\x11";
    socket.write_all(request.as_bytes()).unwrap();
    socket.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
    socket.read_to_end(&mut Vec::new()).unwrap();
    let exec = [
        &["exec", "-it", "--detach-keys", "ctrl-a,x", "shell"],
        &shell[..],
    ]
    .concat();
    let mut client = Session::on_terminal(host, &exec);
    client
        .expect("31 97")
        .expect("> ")
        .send("\x01x")
        .exit_code();
    let processes = host.docker(&["top", "shell"]).unwrap();
    assert_eq!(
        processes.lines().count(),
        3,
        "both shells run on: {processes}"
    );
    let events = ["events", "--since", "1", "--format", "{{.Action}}."];
    let mut events = Session::on_pipes(host, &events);
    events.expect("attach.").expect("resize.").expect("detach.");

    let run = [
        "run",
        "-i",
        "--name",
        "cat",
        "--network",
        "none",
        &image,
        "cat",
    ];
    let mut piped = Session::on_pipes(host, &run);
    piped.send("no newline").expect("no newline");
    lab.host_mut(1).kill_agent().unwrap();
    piped.exit_code();
    lab.host_mut(1).spawn_agent().unwrap();
    let host = lab.host(1);
    let mut piped = Session::on_pipes(host, &["attach", "cat"]);
    piped.send(", and more\n").expect(", and more\n").input = None;
    assert_eq!(piped.exit_code(), 0);
    assert_eq!(
        host.docker(&["logs", "cat"]).unwrap(),
        "no newline, and more\n"
    );
    let mut client = Session::on_terminal(host, &["attach", "shell"]);
    client
        .send("echo $((A+2))x\n")
        .expect("6x")
        .send("exit $A\n");
    assert_eq!(client.exit_code(), 4);
}

#[test]
fn pipes_carry_binary_data_and_files_and_logs_outlast_a_power_cut() {
    let (mut lab, image) = lab();
    let host = lab.host(1);
    let data = fs::read(swarm_testkit::lab::find_binary("busybox").unwrap()).unwrap();
    let run = ["run", "--rm", "-i", &image, "sh", "-c", "cat; exit 3"];
    let mut client = Session::on_pipes(host, &run);
    client.send(&data).input = None;
    assert_eq!(client.exit_code(), 3);
    let copied: Vec<u8> = client.output.iter().flatten().collect();
    assert!(copied == data, "{} of {} bytes", copied.len(), data.len());

    let script = "cat /data/note; ls -n /data/note > /tmp/seen; printf '\\377\\n'; exec cat";
    let create = ["create", "-i", "--name", "c1", "-u", "7:8", "-v", "/data"];
    host.docker(&[&create[..], &[&image, "sh", "-c", script]].concat())
        .unwrap();
    let note = lab.directory().join("note");
    fs::write(&note, "copied ").unwrap();
    host.docker(&["cp", "-a", note.to_str().unwrap(), "c1:/data"])
        .unwrap();
    host.docker(&["start", "c1"]).unwrap();
    let line = "copied \u{fffd}\n";
    Session::on_pipes(host, &["logs", "-f", "c1"]).expect(line);
    lab.cut_power().unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    let host = lab.host(1);
    let seen = host.docker(&["cp", "c1:/tmp/seen", "-"]).unwrap();
    let words: Vec<_> = seen.split_whitespace().collect();
    assert!(words.windows(2).any(|ids| ids == ["7", "8"]), "{seen}");
    let changes = host.docker(&["diff", "c1"]).unwrap();
    assert_eq!(changes, "A /data\nC /tmp\nA /tmp/seen\n");
    host.docker(&["start", "c1"]).unwrap();
    let mut logs = Session::on_pipes(host, &["logs", "-f", "c1"]);
    logs.expect(&line.repeat(2));
    host.docker(&["restart", "-t", "0", "c1"]).unwrap();
    assert_eq!(logs.exit_code(), 0, "following ends with the run");
}
