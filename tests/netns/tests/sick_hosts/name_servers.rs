//! A host whose first name server is dead, and whose second has one silent zone.

use std::{
    fs,
    net::UdpSocket,
    thread,
    time::{Duration, Instant},
};

use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};

use super::Site;

/// Replies NXDOMAIN with a number appended, except for the zone `mute`.
fn serve(socket: UdpSocket, number: u8) {
    socket
        .set_read_timeout(Some(Duration::from_mins(2)))
        .unwrap();
    thread::spawn(move || {
        let mut message = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut message) {
            if !message[12..].starts_with(b"\x04mute") {
                (message[2], message[3], message[length]) = (0x81, 0x83, number);
                socket.send_to(&message[..=length], client).unwrap();
            }
        }
    });
}

/// Looks up a zone of four letters in a task, and returns the reply.
fn look_up(task: &Task, zone: &str) -> Vec<u8> {
    let query = [
        &[0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 4],
        zone.as_bytes(),
        &[0, 0, 1, 0, 1],
    ]
    .concat();
    let exchange = || {
        let (socket, mut reply) = (UdpSocket::bind("127.0.0.1:0")?, [0; 512]);
        socket.set_read_timeout(Some(CONVERGE_TIMEOUT))?;
        socket.send_to(&query, "127.0.0.11:1011")?;
        let length = socket.recv(&mut reply)?;
        Ok(reply[..length].to_vec())
    };
    task.netns().run(exchange).unwrap()
}

#[test]
fn a_dead_name_server_is_named_and_avoided_but_not_one_with_a_silent_zone() {
    let site = Site::on(Swarm::up(1).unwrap());
    let (host, tasks) = (site.swarm.manager(), site.swarm.tasks().unwrap());
    let bind = |address: &str| host.netns().run(|| Ok(UdpSocket::bind(address)?)).unwrap();
    let dead = bind("127.0.0.2:53");
    serve(bind("127.0.0.3:53"), 3);
    fs::write(
        host.resolv_conf(),
        "nameserver 127.0.0.2\nnameserver 127.0.0.3\n",
    )
    .unwrap();

    for _ in 0..2 {
        assert_eq!(look_up(&tasks[0], "mute")[3] & 0x0f, 2, "SERVFAIL");
    }
    site.diagnose(1, "name-server", &["host1", "to 127.0.0.2 get no reply"]);
    let began = Instant::now();
    for _ in 0..20 {
        assert_eq!(look_up(&tasks[1], "test").pop(), Some(3));
    }
    assert!(began.elapsed() < Duration::from_secs(4));

    serve(dead, 2);
    site.until_healed();
    assert_eq!(look_up(&tasks[1], "test").pop(), Some(2));
}
