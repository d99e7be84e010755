//! Managers behind proxies that delay every connection, as a satellite link does.

use std::{net::SocketAddr, time::Duration};

use swarm_model::types::{ManagerStatus, Reachability};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};

use crate::host::{Host, fixtures::service, until};

const ROUND_TRIP: Duration = Duration::from_secs(1);

async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (link, mut in_flight) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            drop(link.send((Instant::now() + ROUND_TRIP / 2, buffer[..length].to_vec())));
        }
    });
    while let Some((arrival, bytes)) = in_flight.recv().await {
        sleep_until(arrival).await;
        if to.write_all(&bytes).await.is_err() {
            return;
        }
    }
}

async fn forward(client: TcpStream, to: SocketAddr) -> std::io::Result<()> {
    sleep(ROUND_TRIP).await; // TCP's handshake
    let server = TcpStream::connect(to).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (client, server) = (client.into_split(), server.into_split());
    tokio::join!(delay(client.0, server.1), delay(server.0, client.1));
    Ok(())
}

/// A manager that has joined with the address of its proxy.
async fn distant_manager(first: &Host) -> Host {
    let host = Host::start().await;
    let proxy = TcpListener::bind((host.addr.ip(), 0)).await.unwrap();
    let (advertised, to) = (proxy.local_addr().unwrap(), host.addr);
    tokio::spawn(async move {
        while let Ok((client, _)) = proxy.accept().await {
            tokio::spawn(forward(client, to));
        }
    });
    let control = first.control();
    let joined = host.try_join_managers(&control, first, advertised).await;
    joined.unwrap();
    host
}

#[tokio::test(flavor = "multi_thread")]
async fn managers_with_round_trips_of_a_second_join_write_and_replace_their_leader() {
    let first = Host::start().await;
    first.init().await;
    let others = [distant_manager(&first).await, distant_manager(&first).await];
    let (control, before) = (first.control(), service("before", 0));
    control.create_service(&before).await.unwrap();
    let nodes = control.nodes().await.unwrap();
    let is_reachable = |it: &&ManagerStatus| it.reachability == Reachability::Reachable;
    let managers = nodes.iter().filter_map(|node| node.manager.as_ref());
    assert_eq!(managers.filter(is_reachable).count(), 3);
    assert_eq!(first.times_logged("no longer the leader"), 0);

    first.kill().await;
    let leads = |host: &Host| host.times_logged("this manager is the leader") > 0;
    until("a new leader", async || others.iter().any(leads)).await;
    for (host, name) in others.iter().zip(["second", "third"]) {
        let control = host.control();
        until("a read", async || control.service("before").await.is_ok()).await;
        control.create_service(&service(name, 0)).await.unwrap();
    }
}
