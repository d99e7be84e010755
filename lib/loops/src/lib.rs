//! Starts the long-lived loops of the agent and the manager, each with a name and a tracing span.
//!
//! A process without one of its loops would still send heartbeats or lead Raft, so nothing would
//! take over. It exits instead, and its successor recovers as after `kill -9`. Aborting a loop is
//! no failure. The handler of a single request is no loop: its panic fails only that request.

#[cfg(test)]
mod tests;

use std::{
    io,
    panic::{self, AssertUnwindSafe},
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use futures::FutureExt as _;
use tokio::{runtime::Runtime, task::JoinHandle, time::timeout};
use tracing::{Instrument as _, Span};

/// `EX_SOFTWARE` of sysexits.h.
const EXIT_CODE: i32 = 70;
/// How long a loop's stop signal may follow its return. The loop may see its channels close first,
/// and a manager whose Raft has failed exits with a better message than ours.
const STOP_DELAY: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 10 });
/// How long the exit of a process waits for threads in blocking calls.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 5 });

static IS_SHUTTING_DOWN: AtomicBool = AtomicBool::new(false);

/// Starts a loop that returns only when its subject or its owner is gone. A panic exits the process.
pub fn spawn<F>(name: &'static str, work: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    tokio::spawn(supervised(name, work))
}

/// Starts a loop that must run until `stop`. An earlier return exits the process, like a panic.
pub fn spawn_until(
    name: &'static str,
    stop: impl Future<Output = ()> + Send + 'static,
    work: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    let work = Box::pin(work);
    spawn(name, async move {
        let mut stop = pin!(stop);
        tokio::select! {
            biased;
            () = &mut stop => return,
            () = work => {}
        }
        if timeout(STOP_DELAY, stop).await.is_err() {
            fail(name, "returned");
        }
    })
}

/// The future that [`spawn`] starts, for a `JoinSet` or a `TaskTracker`.
pub fn supervised<F: Future>(name: &'static str, work: F) -> impl Future<Output = F::Output> {
    let work = AssertUnwindSafe(Box::pin(work).instrument(span(name)));
    work.catch_unwind()
        .map(move |ended| unless_panicked(name, ended))
}

/// Like [`spawn`], for a loop that blocks. The thread gets the loop's name.
pub fn spawn_thread(name: &'static str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let body = move || {
        let work = AssertUnwindSafe(|| span(name).in_scope(work));
        unless_panicked(name, panic::catch_unwind(work));
    };
    thread::Builder::new()
        .name(name.to_owned())
        .spawn(body)
        .map(drop)
}

/// Ends a runtime before the process exits. Dropping it would wait for every blocking call, also
/// for one on a file system that never responds.
pub fn shut_down(runtime: Runtime) {
    IS_SHUTTING_DOWN.store(true, Ordering::Relaxed);
    // A task that is in a blocking call now runs on afterwards, and tokio ends it with a panic at its
    // next timer. That is its cancellation, and no fault to report.
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        let is_of_timer = |at: &panic::Location<'_>| at.file().ends_with("runtime/time/entry.rs");
        if !info.location().is_some_and(is_of_timer) {
            report(info);
        }
    }));
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
}

/// The span has no parent, because a loop outlives what has started it.
fn span(name: &'static str) -> Span {
    tracing::info_span!(parent: None, "loop", %name)
}

fn unless_panicked<T>(name: &str, ended: thread::Result<T>) -> T {
    ended.unwrap_or_else(|payload| {
        fail(name, "panicked");
        panic::resume_unwind(payload)
    })
}

/// Returns only if the process is exiting anyway.
#[expect(clippy::exit, reason = "the recovery is that of a crash")]
fn fail(name: &str, how: &str) {
    if !IS_SHUTTING_DOWN.load(Ordering::Relaxed) {
        tracing::error!(
            "the loop {name} has {how}; exiting to be restarted. Please report this bug"
        );
        std::process::exit(EXIT_CODE);
    }
}
