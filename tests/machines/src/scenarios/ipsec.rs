//! The host's IPsec policies with real ESP between the two machines, in transport mode and in
//! tunnel mode. The application works, and nothing but ESP passes between them.

use anyhow::ensure;

use super::application::visits;
use crate::{report::Aborted, run::Run, swarm::Swarm};

const KEY: &str = "0x000102030405060708090a0b0c0d0e0f10111213";
const FLUSH: &str = "ip xfrm policy flush; ip xfrm state flush";

pub(super) fn run(run: &Run, swarm: &Swarm) -> Result<(), Aborted> {
    let (manager, worker) = (&swarm.manager, &swarm.worker);
    let outcome = ["transport", "tunnel"].into_iter().try_for_each(|mode| {
        run.report.step(
            &format!("{mode}: both machines demand ESP from each other"),
            || {
                manager.sh(&protect(
                    mode,
                    &manager.address.to_string(),
                    &worker.address.to_string(),
                ))?;
                worker.sh(&protect(
                    mode,
                    &worker.address.to_string(),
                    &manager.address.to_string(),
                ))?;
                let count = "swarm-agent datapath show | grep -c '^ipsec (2)'";
                run.until("the policies", || swarm.both_print(count, "1"))
            },
        )?;
        run.report.check(
            &format!("{mode}: the overlay and the mesh work, all in ESP"),
            || only_esp(run, swarm, || visits(run, swarm)),
        );
        if mode == "tunnel" {
            run.report.check(
                "tunnel: published ports and outbound traffic work, all in ESP",
                || only_esp(run, swarm, || through_the_peer(run, swarm)),
            );
        }
        Ok(())
    });
    run.report.step("the policies are removed", || {
        swarm.both(|machine| machine.sh(FLUSH))
    })?;
    outcome
}

fn protect(mode: &str, own: &str, peer: &str) -> String {
    let directions = [("out", own, peer), ("in", peer, own)].map(|(direction, from, to)| {
        let ends = format!("src {from} dst {to}");
        format!(
            "ip xfrm state add {ends} proto esp spi 0x1000 reqid 7 mode {mode} aead 'rfc4106(gcm(aes))' {KEY} 128
            ip xfrm policy add {ends} dir {direction} tmpl {ends} proto esp reqid 7 mode {mode}"
        )
    });
    format!("{FLUSH}\n{}", directions.join("\n"))
}

/// A process of the worker and one in a task's namespace there ask the manager's published port.
fn through_the_peer(run: &Run, swarm: &Swarm) -> anyhow::Result<()> {
    let curl = format!(
        "curl -fsS -m 20 -o /dev/null http://{}:8080/",
        swarm.manager.address
    );
    run.until("the worker's request", || swarm.worker.sh(&curl))?;
    let in_task = format!("nsenter -t \"$(pgrep -ox postgres)\" -n {curl}");
    run.until("the task's request", || swarm.worker.sh(&in_task))
        .map(drop)
}

/// Counts what the manager's NIC sends to the worker meanwhile. Received packets would show twice,
/// before and after their decryption, so the worker counts the other direction.
fn only_esp(
    run: &Run,
    swarm: &Swarm,
    work: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (one, other) = (swarm.manager.address, swarm.worker.address);
    let (between, gateway) = (format!("ip host {one} and host {other}"), run.address(1));
    let marker = format!("udp dst port 9 and dst host {gateway}");
    let start = format!(
        "systemd-run -q --collect --unit=capture tcpdump -Z root -U -Q out -i eth0 -w /run/capture '({between}) or ({marker})'
        until journalctl -q -I -u capture | grep -q listening; do :; done"
    );
    // tcpdump gets packets from the kernel up to a second late, and loses the rest when it is
    // stopped. The capture is complete once it has a marker that was sent last.
    let stop = format!(
        "echo >/dev/udp/{gateway}/9
        until tcpdump -nr /run/capture {marker} 2>/dev/null | grep -q .; do :; done
        systemctl stop capture
        tcpdump -nr /run/capture {between} 2>/dev/null"
    );
    swarm.both(|machine| machine.sh(&start))?;
    let worked = work();
    let sent = swarm.both(|machine| machine.sh(&stop))?;
    worked?;
    for packets in sent {
        let clear: Vec<_> = packets.lines().filter(|it| !it.contains("ESP(")).collect();
        ensure!(clear.is_empty(), "in clear text:\n{}", clear.join("\n"));
        ensure!(packets.contains("ESP("), "no ESP was sent");
    }
    Ok(())
}
