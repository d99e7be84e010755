//! The phases of a long command. Each says when it begins, that it still runs, and how long it
//! took, and the command ends with a table of them.

use std::{
    io::{IsTerminal as _, stdout},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// The longest time without a line of output.
const PROGRESS_PERIOD: Duration = Duration::from_secs(30);

/// The names and times of the phases that have ended.
static ENDED: Mutex<Vec<(String, String)>> = Mutex::new(Vec::new());

/// Does the work of a phase and prints its time.
pub(crate) fn phase<T>(name: &str, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let start = Instant::now();
    println!("-- {name}");
    let done = thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            // Clears the progress bar of cargo, which draws it again.
            let clear = if stdout().is_terminal() {
                "\r\x1b[K"
            } else {
                ""
            };
            while ended.recv_timeout(PROGRESS_PERIOD) == Err(RecvTimeoutError::Timeout) {
                println!("{clear}-- {name}: {} so far", since(start));
            }
        });
        work()
    });
    let (time, outcome) = (since(start), if done.is_ok() { "done" } else { "failed" });
    println!("-- {name}: {outcome} in {time}");
    let mut ended = ENDED.lock();
    ended.push((name.to_owned(), time));
    done
}

/// Does the work of a command, then prints the times of its phases, also after a failure.
pub(crate) fn with_summary(work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let start = Instant::now();
    let done = work();
    println!("\nPhases:");
    for (name, time) in ENDED.lock().iter() {
        println!("  {time:>11}  {name}");
    }
    let outcome = if done.is_ok() { "All passed" } else { "Failed" };
    println!("{outcome}, in {}.", since(start));
    done
}

/// The time since `start`, as in `2 min 05 s`.
fn since(start: Instant) -> String {
    match start.elapsed().as_secs() {
        seconds @ ..60 => format!("{seconds} s"),
        seconds => format!("{} min {:02} s", seconds / 60, seconds % 60),
    }
}
