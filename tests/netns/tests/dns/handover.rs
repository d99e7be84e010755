//! A container's resolver through the end of its agent and the start of the next one.

use std::{
    net::UdpSocket,
    sync::mpsc::{self, TryRecvError},
};

use anyhow::{Context as _, Result, ensure};
use swarm_testkit::{
    connection::DEADLINE,
    lab::{Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

const QUERY: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x03web\0\0\x01\0\x01";

/// One query from a new socket, as the C library makes it, but without a second attempt.
fn query() -> Result<()> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.connect("127.0.0.11:53")?;
    socket.set_read_timeout(Some(DEADLINE))?;
    socket.send(QUERY)?;
    let mut reply = [0; 512];
    let length = socket.recv(&mut reply)?;
    ensure!(length > QUERY.len(), "no address: {:?}", &reply[..length]);
    Ok(())
}

#[test]
fn no_query_is_refused_or_lost_while_the_agent_restarts() -> Result<()> {
    let mut swarm = Swarm::with_defaults(Lab::start(&Plan::from_environment(1)?)?, 1)?;
    let task = swarm.create_web(1)?.remove(0).netns();
    wait::until("the name", CONVERGE_TIMEOUT, || task.run(query))?;
    let (stop, stopped) = mpsc::channel::<()>();
    let client = task.spawn(move || {
        while stopped.try_recv() == Err(TryRecvError::Empty) {
            query()?;
        }
        Ok(())
    });
    for _ in 0..3 {
        swarm.lab.host_mut(1).end_agent()?;
        task.run(query).context("without an agent")?;
        swarm.lab.host_mut(1).spawn_agent()?;
        task.run(query).context("with the next agent")?;
    }
    drop(stop);
    client.join().expect("the client does not panic")?;
    // A killed agent loses the query that it has just read, so none is in flight here.
    swarm.lab.host_mut(1).kill_agent()?;
    task.run(query)
}
