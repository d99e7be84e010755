//! The API socket outlives the agent, and belongs to a group.

use std::{
    fs::{self, File},
    io::{Read as _, Write as _},
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::{
            fs::MetadataExt as _,
            net::{UnixDatagram, UnixListener, UnixStream},
        },
    },
    path::Path,
    process::{Child, Command},
};

use nix::{
    fcntl::{OFlag, open},
    sys::stat::Mode,
};
use swarm_testkit::{lab::Host, netns::run, processes, wait};
use swarm_tests_netns::CONVERGE_TIMEOUT;

use super::lab;

fn ping(socket: &Path) -> UnixStream {
    let mut api = UnixStream::connect(socket).unwrap();
    api.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
    api.write_all(b"GET /_ping HTTP/1.0\r\n\r\n").unwrap();
    api
}

fn reply(mut api: UnixStream) -> String {
    let mut reply = String::new();
    api.read_to_string(&mut reply).unwrap();
    reply
}

fn keepers(host: &Host) -> Vec<i32> {
    let run_dir = host.socket().parent().unwrap().display().to_string();
    let is_keeper = |row: &processes::Row| {
        row.arguments.contains(&run_dir) && row.arguments.iter().any(|it| it == "keep-socket")
    };
    let table = processes::table().unwrap().into_iter();
    table.filter(is_keeper).map(|row| row.pid).collect()
}

#[test]
fn a_mounted_socket_reaches_every_later_agent() {
    let mut lab = lab();
    let host = lab.host_mut(1);
    host.spawn_agent().unwrap();
    // Like a bind mount, this path leads to the inode and not to the name.
    let inodes = [host.socket(), host.read_only_socket()]
        .map(|path| open(&path, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty()).unwrap());
    let both_reply = || {
        inodes.iter().all(|inode| {
            let mounted = format!("/proc/self/fd/{}", inode.as_raw_fd());
            reply(ping(Path::new(&mounted))).ends_with("OK")
        })
    };
    let second = format!("{:#}", run(&mut host.agent_command(&[])).unwrap_err());
    assert!(second.contains("another engine listens"), "{second}");

    host.end_agent().unwrap();
    host.spawn_agent().unwrap();
    assert!(both_reply());

    let first = keepers(host);
    run(Command::new("kill").args(["-9", &first[0].to_string()])).unwrap();
    let is_replaced = || keepers(host).iter().any(|pid| *pid != first[0]);
    wait::until_true("another keeper", CONVERGE_TIMEOUT, is_replaced).unwrap();
    host.kill_agent().unwrap();
    let refused = crate::refusal(host, &["service", "ls"]);
    assert!(
        refused.contains("Cannot connect to the swarm agent"),
        "{refused}"
    );
    host.spawn_agent().unwrap();
    assert!(both_reply());

    host.end_agent().unwrap();
    fs::remove_file(host.socket()).unwrap();
    let is_gone = || keepers(host).is_empty();
    wait::until_true("the keeper's end", CONVERGE_TIMEOUT, is_gone).unwrap();
}

#[test]
fn members_of_the_group_use_the_api_and_other_users_do_not() {
    let mut lab = lab();
    let host = lab.host_mut(1);
    let unknown = run(host.agent_command(&[]).arg("--api-group=no-such-group")).unwrap_err();
    assert!(format!("{unknown:#}").contains("\"no-such-group\" does not exist"));
    host.add_option("--api-group=4242");
    host.spawn_agent().unwrap();
    let ping_as = |groups: &str, socket: &Path| {
        let mut client = Command::new("setpriv");
        client.args([
            "--reuid=4000",
            "--regid=4000",
            groups,
            "curl",
            "-sS",
            "--unix-socket",
        ]);
        run(client.arg(socket).arg("http://localhost/_ping"))
    };
    for socket in [host.socket(), host.read_only_socket()] {
        assert_eq!(ping_as("--groups=4242", &socket).unwrap(), "OK");
        ping_as("--clear-groups", &socket).unwrap_err();
    }
}

/// Starts the agent as systemd does: with the listening socket as descriptor 3, a socket for
/// notifications, and the journal as standard error.
fn activate(host: &Host, listener: &UnixListener, notify: &Path, journal: &File) -> Child {
    let script = r#"exec 3<&0 </dev/null; LISTEN_PID=$$ LISTEN_FDS=1 exec "$@""#;
    let (agent, stream) = (host.agent_command(&[]), journal.metadata().unwrap());
    Command::new("sh")
        .args(["-c", script, "sh"])
        .arg(agent.get_program())
        .args(agent.get_args())
        .env("NOTIFY_SOCKET", notify)
        .env("WATCHDOG_USEC", "400000")
        .env(
            "JOURNAL_STREAM",
            format!("{}:{}", stream.dev(), stream.ino()),
        )
        .stdin(OwnedFd::from(listener.try_clone().unwrap()))
        .stderr(journal.try_clone().unwrap())
        .spawn()
        .unwrap()
}

#[test]
fn under_systemd_the_agent_takes_the_socket_says_when_it_is_ready_and_logs_priorities() {
    let lab = lab();
    let host = lab.host(1);
    let listener = UnixListener::bind(host.socket()).unwrap();
    let path = lab.directory().join("notify");
    let notifications = UnixDatagram::bind(&path).unwrap();
    notifications
        .set_read_timeout(Some(CONVERGE_TIMEOUT))
        .unwrap();
    let journal = File::create(host.log()).unwrap();
    fs::write(host.state_dir().join("format.json"), "").unwrap(); // for a warning
    for _ in 0..2 {
        let waiting = ping(&host.socket());
        let mut agent = activate(host, &listener, &path, &journal);
        let mut text = [0; 64];
        let mut next = || {
            let length = notifications.recv(&mut text).unwrap();
            text[..length].to_vec()
        };
        // The agent of the first round may have left signs of life.
        let first = std::iter::repeat_with(&mut next).find(|text| text != b"WATCHDOG=1\n");
        assert_eq!(first.unwrap(), b"READY=1\n");
        assert_eq!(next(), b"WATCHDOG=1\n");
        assert!(reply(waiting).ends_with("OK"));
        assert_eq!(keepers(host), [0; 0]);
        agent.kill().unwrap();
        agent.wait().unwrap();
    }
    let log = fs::read_to_string(host.log()).unwrap();
    assert!(
        log.contains("<6>swarm_agent::serve: serving the Engine API"),
        "{log}"
    );
    assert!(log.contains("<4>swarm_disk: cannot read"), "{log}");
}
