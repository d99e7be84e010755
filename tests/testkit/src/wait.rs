//! Waits for a condition with a deadline. The error names the condition and the last reason why it
//! did not hold.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};

/// The pause between two checks of a condition doubles from the first of these to the second. So
/// a short wait ends soon, and a long one leaves the CPUs to what it waits for.
const PAUSES: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(200));

static IS_TIMED: AtomicBool = AtomicBool::new(false);

/// From now on every wait of this process ends at most 2 % or 1 ms late. A benchmark that times its
/// waits would otherwise get only the sums of the pauses: 155 ms, 315 ms, 515 ms.
pub fn end_on_time() {
    IS_TIMED.store(true, Ordering::Relaxed);
}

/// Waits until `condition` gives a value; an error from it is "not yet".
pub fn until<T>(
    what: &str,
    timeout: Duration,
    mut condition: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let start = Instant::now();
    let deadline = start + timeout;
    let mut pause = PAUSES.0;
    loop {
        match condition() {
            Ok(value) => return Ok(value),
            Err(reason) if Instant::now() >= deadline => {
                return Err(reason)
                    .with_context(|| format!("waited {:.1} s for {what}", timeout.as_secs_f64()));
            }
            Err(_) if IS_TIMED.load(Ordering::Relaxed) => {
                thread::park_timeout((start.elapsed() / 50).max(Duration::from_millis(1)));
            }
            Err(_) => thread::park_timeout(pause),
        }
        pause = (2 * pause).min(PAUSES.1);
    }
}

/// Waits until `condition` holds.
pub fn until_true(
    what: &str,
    timeout: Duration,
    mut condition: impl FnMut() -> bool,
) -> anyhow::Result<()> {
    until(what, timeout, || {
        if condition() {
            Ok(())
        } else {
            bail!("it did not happen")
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_what_was_waited_for_and_why_it_was_not_there() {
        let error = until::<()>("the sun", Duration::from_millis(1), || bail!("it is night"));
        let text = format!("{:#}", error.unwrap_err());
        assert_eq!(text, "waited 0.0 s for the sun: it is night");
    }

    #[test]
    fn a_condition_that_holds_is_looked_at_once() {
        let mut polls = 0;
        let value = until("now", Duration::ZERO, || {
            polls += 1;
            Ok(polls)
        });
        assert_eq!(value.unwrap(), 1);
    }
}
