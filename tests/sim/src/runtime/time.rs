//! Virtual time: the clock of this thread's simulation, and its timers.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    ops::{Add, AddAssign, Sub, SubAssign},
    pin::Pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures::FutureExt as _;
use openraft::Instant;

/// The first instant. openraft subtracts durations from the present.
const START: SimInstant = SimInstant(Duration::from_hours(24));
/// More polls at one instant are a busy loop, which would stop the time for ever.
const MAX_POLLS: u32 = 100_000;

thread_local! {
    static CLOCK: RefCell<Clock> = RefCell::default();
}

#[derive(Default)]
struct Clock {
    elapsed: Duration,
    /// Polls of tasks at this instant.
    polls: u32,
    /// By deadline, and then in the order of their creation.
    timers: BTreeMap<(SimInstant, u64), Waker>,
    created: u64,
}

pub(super) fn reset() {
    CLOCK.take();
}

pub(super) fn polls() -> u32 {
    CLOCK.with_borrow(|clock| clock.polls)
}

pub(super) fn count_poll() {
    CLOCK.with_borrow_mut(|clock| clock.polls += 1);
    assert!(polls() < MAX_POLLS, "a task is in a busy loop");
}

/// Moves the clock to the next timer and fires it. Returns false if there is none.
pub(super) fn advance() -> bool {
    let due = CLOCK.with_borrow_mut(|clock| {
        let ((deadline, _), waker) = clock.timers.pop_first()?;
        (clock.elapsed, clock.polls) = (deadline - START, 0);
        Some(waker)
    });
    due.map(Waker::wake).is_some()
}

/// A point in virtual time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SimInstant(Duration);

impl SimInstant {
    pub(crate) fn elapsed_since_start(self) -> Duration {
        self - START
    }
}

impl Instant for SimInstant {
    fn now() -> Self {
        START + CLOCK.with_borrow(|clock| clock.elapsed)
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(Self)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(Self)
    }
}

impl Add<Duration> for SimInstant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }
}

impl Sub<Duration> for SimInstant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration))
    }
}

impl Sub for SimInstant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl AddAssign<Duration> for SimInstant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl SubAssign<Duration> for SimInstant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

/// A timer.
pub(crate) struct Sleep {
    deadline: SimInstant,
    number: u64,
}

impl Sleep {
    pub(super) fn until(deadline: SimInstant) -> Self {
        let number = CLOCK.with_borrow_mut(|clock| {
            clock.created += 1;
            clock.created
        });
        Self { deadline, number }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if SimInstant::now() >= self.deadline {
            return Poll::Ready(());
        }
        let (key, waker) = ((self.deadline, self.number), context.waker().clone());
        CLOCK.with_borrow_mut(|clock| clock.timers.insert(key, waker));
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        CLOCK.with_borrow_mut(|clock| clock.timers.remove(&(self.deadline, self.number)));
    }
}

/// A future with a deadline.
pub(crate) struct Timeout<F> {
    future: Pin<Box<F>>,
    limit: Sleep,
}

impl<F> Timeout<F> {
    pub(super) fn new(future: F, limit: Sleep) -> Self {
        let future = Box::pin(future);
        Self { future, limit }
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, &'static str>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.future.poll_unpin(context) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => self.limit.poll_unpin(context).map(|()| Err("timed out")),
        }
    }
}
