//! The data path on real drivers. The worker gets one NIC after the other, a bond and a VLAN, and
//! forwards the client's connections to an echo server on the manager: with tc, and then with XDP.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    thread,
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};

use super::{
    hook::{self, Forwarded, XDP_MODE},
    uplink,
};
use crate::{
    machine::{Machine, NICS},
    report::{Aborted, note},
    run::Run,
    swarm::{MANUAL_TASKS, Swarm},
};

const PORT: u16 = 7007;
/// For a handshake or an echo, while the only CPU may be verifying eBPF programs.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Bytes of an echo that fills frames, and how many of them are sent.
const LONG: (usize, usize) = (32 * 1024, 8);
const CONNECTIONS: u64 = 10;
/// Between echoes during a restart.
const PAUSE: Duration = Duration::from_millis(200);

pub(super) fn run(run: &Run, swarm: &mut Swarm) -> Result<(), Aborted> {
    let report = &run.report;
    report.step("an echo server starts, and the worker has tc", || {
        let flags = format!(
            "--name echo --constraint node.role==manager --publish {PORT}:7 --stop-grace-period 1s"
        );
        swarm.create_service(&flags, "nc -ll -p 7 -e /bin/cat")?;
        swarm.worker.prints(XDP_MODE, "")?;
        swarm.until_tasks(run, MANUAL_TASKS + 1)
    })?;
    for (driver, _) in NICS {
        rewire(run, swarm, &format!("the worker gets {driver}"), |worker| {
            worker.use_nic(driver)
        })?;
        check_tc(run, swarm, driver);
    }

    rewire(run, swarm, "the worker gets a bond", |worker| {
        uplink::add_bond(run, worker)
    })?;
    check_tc(run, swarm, "bond");
    rewire(run, swarm, "the bond is removed", |worker| {
        uplink::remove_bond(run, worker)
    })?;

    let both = [&swarm.manager, &swarm.worker];
    report.step("the machines get a VLAN", || uplink::add_vlan(both))?;
    check_tc(run, swarm, "VLAN");
    report.step("the VLAN has carried the echoes", || {
        uplink::remove_vlan(both, LONG.0 * LONG.1)
    })?;

    report.step("the worker gets XDP", || hook::set(&swarm.worker, "xdp"))?;
    for (driver, _) in NICS {
        rewire(
            run,
            swarm,
            &format!("the worker gets {driver} for XDP"),
            |worker| worker.use_nic(driver),
        )?;
        check_driver(run, &swarm.worker, driver);
    }
    report.step("the worker returns to tc", || {
        hook::set(&swarm.worker, "tc")
    })
}

/// Changes the worker's network. The next scenario boots a machine that was left unreachable.
fn rewire(
    run: &Run,
    swarm: &mut Swarm,
    name: &str,
    change: impl FnOnce(&Machine) -> anyhow::Result<()>,
) -> Result<(), Aborted> {
    run.report.step(name, || {
        change(&swarm.worker).or_else(|error| swarm.worker.cut_power().and(Err(error)))
    })
}

/// The default programs, with the offloads that the driver turns on.
fn check_tc(run: &Run, swarm: &Swarm, interface: &str) {
    const OFFLOADS: &str = "ethtool -k eth0 | grep -cE '^(tx-checksumming|tcp-segmentation-offload|generic-receive-offload): on'";
    let name = |text| format!("{interface}: {text}");
    run.report.check(
        &name("the network test passes, or its advice helps"),
        || {
            swarm.worker.prints(OFFLOADS, "3")?;
            test_network(swarm)
        },
    );
    run.report.check(&name("tc forwards full-size frames"), || {
        let mut stream = run.until("an echo", || connect(run, &swarm.worker))?;
        let (forwarded, payload) = echo_long(&swarm.worker, &mut stream)?;
        ensure!(
            forwarded.tc_requests.bytes >= payload,
            "tc has not forwarded {payload} bytes"
        );
        Ok(())
    });
}

/// QEMU's igb breaks offloaded checksums inside VXLAN. Such a failure counts as the NIC's only if the
/// kernel's own VXLAN suffers too.
fn test_network(swarm: &Swarm) -> anyhow::Result<()> {
    const TEST: &str = "swarm-manager network test";
    let Err(failure) = swarm.manager.sh(TEST) else {
        return Ok(());
    };
    let report = failure.to_string();
    let problem = report
        .lines()
        .find(|line| line.starts_with("checksum-offload:"));
    let advice = problem.and_then(|line| line.split('`').nth(1));
    let advice = advice.with_context(|| report.clone())?;
    ensure!(
        !uplink::kernel_vxlan_carries_tcp([&swarm.manager, &swarm.worker])?,
        "only our VXLAN fails: {report}"
    );

    note(&format!("the kernel's VXLAN fails too; running {advice}"));
    swarm.worker.sh(advice)?;
    swarm.manager.sh(TEST).map(drop)
}

fn check_driver(run: &Run, machine: &Machine, driver: &str) {
    let name = |text| format!("{driver}: {text}");
    let opened = run.report.step(&name("the driver gets the program"), || {
        run.until("the XDP mode", || machine.prints(XDP_MODE, "xdp"))?;
        // A driver may reset its link for the program.
        run.until("an echo", || connect(run, machine))
    });
    let Ok(mut stream) = opened else { return };
    run.report
        .check(&name("full-size frames pass both ways"), || {
            full_size(machine, &mut stream)
        });
    run.report.check(&name("XDP opens new connections"), || {
        new_connections(run, machine)
    });
    run.report
        .check(&name("a connection outlasts the agent's restart"), || {
            restart(machine, &mut stream)
        });
}

/// A connection through a machine that has echoed a byte.
fn connect(run: &Run, through: &Machine) -> anyhow::Result<TcpStream> {
    let port = SocketAddr::from((through.address, PORT));
    let connect = || Ok(TcpStream::connect_timeout(&port, TIMEOUT)?);
    let mut stream = run.lab.client().run(connect)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    echo(&mut stream, 1)?;
    Ok(stream)
}

fn echo(stream: &mut TcpStream, length: usize) -> anyhow::Result<()> {
    // The period is a prime, so that bytes in the wrong place show.
    let sent: Vec<u8> = (0..251).cycle().take(length).collect();
    let mut received = vec![0; length];
    stream.write_all(&sent)?;
    stream.read_exact(&mut received).context("no echo")?;
    ensure!(received == sent, "the echo of {length} bytes differs");
    Ok(())
}

/// The segments are as long as the task's MSS allows, which fills a frame with VXLAN. Also returns
/// the bytes that were sent.
fn echo_long(machine: &Machine, stream: &mut TcpStream) -> anyhow::Result<(Forwarded, u64)> {
    let (length, times) = LONG;
    let echoes = || (0..times).try_for_each(|_| echo(stream, length));
    let (forwarded, ()) = Forwarded::during(machine, echoes)?;
    note(&format!("{forwarded:?}"));
    Ok((forwarded, u64::try_from(length * times)?))
}

fn full_size(machine: &Machine, stream: &mut TcpStream) -> anyhow::Result<()> {
    let (forwarded, payload) = echo_long(machine, stream)?;
    ensure!(
        forwarded.xdp_requests.bytes >= payload && forwarded.xdp_replies.bytes >= payload,
        "XDP has not forwarded {payload} bytes each way"
    );
    Ok(())
}

fn new_connections(run: &Run, machine: &Machine) -> anyhow::Result<()> {
    let open = || (0..CONNECTIONS).map(|_| connect(run, machine)).collect();
    let (forwarded, _still_open): (_, Vec<_>) = Forwarded::during(machine, open)?;
    // Each has at least a SYN and a byte.
    ensure!(
        forwarded.xdp_requests.packets >= 2 * CONNECTIONS && forwarded.tc_requests.packets == 0,
        "XDP has not forwarded all packets of {CONNECTIONS} connections: {forwarded:?}"
    );
    Ok(())
}

/// The connection is in use all the time, and the driver forwards it afterwards as before.
fn restart(machine: &Machine, stream: &mut TcpStream) -> anyhow::Result<()> {
    const RESTART: &str = "systemctl restart swarm-agent; swarm-manager info";
    thread::scope(|scope| {
        let restart = scope.spawn(|| machine.sh(RESTART));
        while !restart.is_finished() {
            echo(stream, 1)?;
            thread::park_timeout(PAUSE);
        }
        restart.join().map_err(|_| anyhow!("a thread panicked"))?
    })?;
    machine.prints(XDP_MODE, "xdp")?;
    full_size(machine, stream)
}
