//! Connections that are in flight to a task when it is stopped, and responses in flight when it
//! exits. The server closes its listener at SIGTERM, as most servers do.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    path::Path,
};

use anyhow::ensure;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{netns::run, wait};
use swarm_tests_netns::{
    CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task,
    load::{SERVER, push_server},
};

/// One host with one task of the server.
fn serve() -> (Swarm, Task) {
    let swarm = Swarm::up(1).unwrap();
    let program = Path::new(env!("CARGO_BIN_EXE_swarm-test-server"));
    push_server(&swarm.lab, program).unwrap();
    let publish = format!("--publish={PUBLISHED}:80");
    let name = "--name=web";
    let words = ["service", "create", "--detach", name, &publish, SERVER];
    swarm.manager().swarm(&words).unwrap();
    let task = swarm.until_tasks(1).unwrap().remove(0);
    wait::until("a response", CONVERGE_TIMEOUT, || {
        round_trip(connect(&swarm)?)
    })
    .unwrap();
    (swarm, task)
}

/// Opens a connection from outside.
fn connect(swarm: &Swarm) -> anyhow::Result<TcpStream> {
    let server = SocketAddr::from((swarm.manager().ip(), PUBLISHED));
    let connect = || Ok(TcpStream::connect_timeout(&server, CONVERGE_TIMEOUT)?);
    swarm.lab.client().run(connect)
}

fn round_trip(mut stream: TcpStream) -> anyhow::Result<()> {
    stream.set_read_timeout(Some(CONVERGE_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.1\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.ends_with("ok"), "the response was {response:?}");
    Ok(())
}

fn nft(task: &Task, rules: &str) -> String {
    run(task.netns().command("nft").arg(rules)).unwrap()
}

/// Loses the segments for the task that have only this one of the flags SYN and ACK, until
/// [`lose_no_more`].
fn lose(task: &Task, flag: &str) {
    let chain = "add table t; add chain t in { type filter hook input priority 0; }";
    let rule = format!("iifname != lo tcp flags & (syn | ack) == {flag} counter drop");
    nft(task, &format!("{chain}; add rule t in {rule}"));
}

fn lose_no_more(task: &Task) {
    nft(task, "delete table t");
}

fn is_listening(task: &Task) -> bool {
    let listener = run(task.netns().command("ss").args(["-Hltn", "sport = 80"]));
    listener.is_ok_and(|listener| !listener.is_empty())
}

fn until_closed(task: &Task) {
    let is_closed = || !is_listening(task);
    wait::until_true("the listener to close", CONVERGE_TIMEOUT, is_closed).unwrap();
}

/// Scales the service to zero. Returns when the agent says that it waits, or when the task no
/// longer listens.
fn stop(swarm: &Swarm, task: &Task) {
    let manager = swarm.manager();
    let words = ["service", "scale", "--detach", "web=0"];
    manager.swarm(&words).unwrap();
    wait::until_true("the agent to act", CONVERGE_TIMEOUT, || {
        manager.log_tail().contains("waits for connections") || !is_listening(task)
    })
    .unwrap();
}

/// The third segment of a distant client comes a round trip after the first. The nodes acknowledge
/// a drain much sooner.
#[test]
fn a_handshake_that_has_begun_is_completed_before_the_task_is_stopped() {
    let (swarm, task) = serve();
    lose(&task, "ack");
    let stream = connect(&swarm).unwrap();
    stop(&swarm, &task);
    lose_no_more(&task);
    round_trip(stream).unwrap();
    swarm.until_tasks(0).unwrap();
}

#[test]
fn a_handshake_that_never_ends_does_not_keep_a_task() {
    let (swarm, task) = serve();
    lose(&task, "ack");
    let _stream = connect(&swarm).unwrap();
    stop(&swarm, &task);
    swarm.until_tasks(0).unwrap();
    let log = swarm.manager().log_tail();
    assert!(log.contains("despite connections"), "{log}");
}

/// A server that is busy, or that has used up its `--limit-cpu`, lets the kernel queue its
/// connections.
#[test]
fn connections_in_the_queue_are_accepted_before_the_task_is_stopped() {
    let (swarm, task) = serve();
    let server = Pid::from_raw(task.pid.cast_signed());
    kill(server, Signal::SIGSTOP).unwrap();
    let streams: Vec<_> = (0..100).map(|_| connect(&swarm).unwrap()).collect();
    stop(&swarm, &task);
    kill(server, Signal::SIGCONT).unwrap();
    for stream in streams {
        round_trip(stream).unwrap();
    }
    swarm.until_tasks(0).unwrap();
}

/// The SYN is repeated when the task no longer listens. A kept connection keeps the task and its
/// address.
#[test]
fn a_client_whose_syn_was_lost_reaches_the_replacement() {
    let (swarm, task) = serve();
    let _kept = connect(&swarm).unwrap();
    lose(&task, "syn");
    std::thread::scope(|scope| {
        let client = scope.spawn(|| round_trip(connect(&swarm)?));
        wait::until_true("a lost SYN", CONVERGE_TIMEOUT, || {
            !nft(&task, "list table t").contains("packets 0 ")
        })
        .unwrap();
        let order = "--update-order=start-first";
        let words = ["service", "update", "--detach", "--force", order, "web"];
        swarm.manager().swarm(&words).unwrap();
        until_closed(&task);
        lose_no_more(&task);
        client.join().unwrap().unwrap();
    });
}

/// Lets the server write a long response and end, while its client has room for a part only.
/// Returns when the agent has acted on the end.
fn end_before_the_response_is_read(swarm: &Swarm, task: &Task) -> TcpStream {
    let small = "net.ipv4.tcp_rmem=4096 4096 4096";
    run(swarm.lab.client().command("sysctl").arg(small)).unwrap();
    let mut stream = connect(swarm).unwrap();
    stream.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
    let manager = swarm.manager();
    let words = ["service", "scale", "--detach", "web=0"];
    manager.swarm(&words).unwrap();
    until_closed(task);
    let request = b"GET /long HTTP/1.1\r\nConnection: close\r\n\r\n";
    stream.write_all(request).unwrap();
    wait::until_true("the agent to act", CONVERGE_TIMEOUT, || {
        manager.log_tail().contains("waits for bytes") || is_gone(swarm)
    })
    .unwrap();
    stream
}

fn is_gone(swarm: &Swarm) -> bool {
    let words = ["service", "ps", "--quiet", "web"];
    swarm.manager().swarm(&words).unwrap().trim().is_empty()
}

#[test]
fn a_slow_client_gets_the_whole_response_of_a_process_that_has_ended() {
    let (swarm, task) = serve();
    let mut stream = end_before_the_response_is_read(&swarm, &task);
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(
        response.ends_with(&"ok".repeat(8_000)),
        "{}",
        response.len()
    );
    wait::until_true("the task to go", CONVERGE_TIMEOUT, || is_gone(&swarm)).unwrap();
}

#[test]
fn a_client_that_never_reads_does_not_keep_a_task() {
    let (swarm, task) = serve();
    let _stream = end_before_the_response_is_read(&swarm, &task);
    wait::until_true("the task to go", CONVERGE_TIMEOUT, || is_gone(&swarm)).unwrap();
    let log = swarm.manager().log_tail();
    assert!(log.contains("despite bytes"), "{log}");
}
