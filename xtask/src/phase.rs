//! The phases of a long command. Each says when it begins, that it still runs, and how long it
//! took.

use std::{
    io::{IsTerminal as _, stdout},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

/// The longest time without a line of output.
const PROGRESS_PERIOD: Duration = Duration::from_secs(30);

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
    })?;
    println!("-- {name}: done in {}", since(start));
    Ok(done)
}

/// The time since `start`, as in `2 min 05 s`.
pub(crate) fn since(start: Instant) -> String {
    match start.elapsed().as_secs() {
        seconds @ ..60 => format!("{seconds} s"),
        seconds => format!("{} min {:02} s", seconds / 60, seconds % 60),
    }
}
