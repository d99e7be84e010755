//! Kills a command in a container with all its processes, and leaves no zombie. An orphan goes to the
//! container's first process, which often reaps none. So children die before their parents.

use std::fs;
use std::time::Duration;

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use tokio::time::{Instant, sleep};

use crate::spec::ContainerId;

/// How long the parents have to reap their children. A shell may go on meanwhile.
const REAP_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Kills a command, which leads a session as runc starts it. Returns whether it was still running.
pub(super) async fn kill_session(id: &ContainerId, pid: u32) -> bool {
    let Some(leader) = i32::try_from(pid).ok().filter(|pid| *pid > 1) else {
        return false;
    };
    let leader = Pid::from_raw(leader);
    let was_running = is_running(leader);

    let deadline = Instant::now() + REAP_TIMEOUT;
    while is_running(leader) && Instant::now() < deadline {
        for process in leaves(leader) {
            if let Err(errno) = kill(process, Signal::SIGKILL) {
                tracing::debug!(container = %id, %errno, "a process has ended by itself");
            }
        }
        sleep(POLL_INTERVAL).await;
    }

    if let Err(errno) = killpg(leader, Signal::SIGKILL) {
        tracing::debug!(container = %id, %errno, "no process of a command is left");
    }
    was_running
}

fn is_running(leader: Pid) -> bool {
    let stat = Stat::from_file(format!("/proc/{leader}/stat"));
    stat.is_ok_and(|stat| stat.state != 'Z' && stat.pgrp == leader.as_raw())
}

/// The processes of a tree that have no child, not even one that is yet to be reaped.
fn leaves(root: Pid) -> Vec<Pid> {
    let (mut leaves, mut pending) = (Vec::new(), vec![root]);
    while let Some(process) = pending.pop() {
        let children = children(process);
        if children.is_empty() {
            leaves.push(process);
        }
        pending.extend(children);
    }
    leaves
}

fn children(parent: Pid) -> Vec<Pid> {
    let threads = fs::read_dir(format!("/proc/{parent}/task")).into_iter();
    let lists = (threads.flatten().flatten())
        .filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
    let all: String = lists.collect();
    all.split_whitespace()
        .filter_map(|pid| pid.parse().ok().map(Pid::from_raw))
        .collect()
}
