//! The phases of a long command. Each prints how long it took, so that whoever wants it faster sees
//! where the time goes.

use std::time::{Duration, Instant};

/// Does the work of a phase and prints its time.
pub(crate) fn phase<T>(name: &str, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    timed(name, work).map(|(done, _)| done)
}

/// The same for a caller who needs the time as well.
pub(crate) fn timed<T>(
    name: &str,
    work: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<(T, Duration)> {
    let start = Instant::now();
    let done = work()?;
    let time = start.elapsed();
    println!("-- {name}: {:.1} s", time.as_secs_f64());
    Ok((done, time))
}
