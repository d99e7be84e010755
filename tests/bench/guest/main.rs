//! Counts the instructions of one operation for client, network and server together, in the guest
//! of `cargo xtask bench ipvs`. Under QEMU's `-icount shift=0` an instruction takes one nanosecond
//! of the guest's clock.
//!
//! xtask compiles this binary with rustc alone, so that it is static and optimised in every
//! profile. It can therefore use no crate.

#![expect(clippy::print_stdout, reason = "xtask reads the console")]

mod profile;
mod sys;
mod traffic;

use std::{
    env, fs,
    net::{TcpListener, UdpSocket},
    thread,
    time::Instant,
};

use crate::traffic::{SERVER, Traffic};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const USAGE: &str = "usage: swarm-count task NAME | calibrate | \
                     count|profile MODE CLIENT_NETNS SERVER_NETNS ADDRESS:PORT";
const WARM_UP_BATCHES: usize = 2;
const BATCHES: usize = 5;
/// Seconds of the guest's clock after which a path counts as broken.
const TIMEOUT_S: u32 = 120;

fn main() -> Result<()> {
    let words: Vec<String> = env::args().skip(1).collect();
    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["task", _] => task(),
        ["calibrate"] => calibrate(),
        [verb @ ("count" | "profile"), mode, client, server, target] => {
            sys::alarm(TIMEOUT_S);
            let mut traffic = Traffic::open(mode, client, server, target.parse()?)?;
            let median = count(&mut traffic)?;
            if verb == "profile" {
                profile::print(&mut traffic, median)?;
            }
            Ok(())
        }
        _ => Err(USAGE.into()),
    }
}

/// A task's process. It listens in order to become ready, and frees the port at the first datagram.
fn task() -> Result<()> {
    let listener = TcpListener::bind(SERVER)?;
    UdpSocket::bind(SERVER)?.recv(&mut [0])?;
    drop(listener);
    loop {
        thread::park();
    }
}

/// Fails unless the clock counts instructions.
fn calibrate() -> Result<()> {
    let run = || {
        sys::spin(100_000_000);
        Ok(())
    };
    let counted = instructions(run)? / 100;
    println!("a loop of 1000000 instructions counts as {counted}");
    if counted.abs_diff(1_000_000) > 10_000 {
        return Err("the clock does not count instructions".into());
    }
    Ok(())
}

/// Prints the median, least and greatest count of the batches, and returns the median.
fn count(traffic: &mut Traffic) -> Result<u64> {
    let mut counts = Vec::new();
    for _ in 0..WARM_UP_BATCHES + BATCHES {
        traffic.pause();
        counts.push(instructions(|| traffic.run_batch(|| ()))? / traffic.batch());
    }
    let counts = &mut counts[WARM_UP_BATCHES..];
    counts.sort_unstable();
    let median = counts[BATCHES / 2];
    println!("{median} {} {}", counts[0], counts[BATCHES - 1]);
    Ok(median)
}

fn instructions(work: impl FnOnce() -> Result<()>) -> Result<u64> {
    let (idle, start) = (idle_ns()?, Instant::now());
    work()?;
    let elapsed = u64::try_from(start.elapsed().as_nanos())?;
    Ok(elapsed.saturating_sub(idle_ns()? - idle))
}

/// The time in which the only CPU has executed nothing.
fn idle_ns() -> Result<u64> {
    let timers = fs::read_to_string("/proc/timer_list")?;
    let mut words = timers.split_whitespace();
    let value = words
        .find(|word| *word == ".idle_sleeptime")
        .and_then(|_| words.nth(1));
    Ok(value.ok_or("/proc/timer_list has no idle time")?.parse()?)
}
