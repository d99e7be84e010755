//! A deterministic runtime for openraft and the simulated hosts. Tasks run on one thread in the
//! order of their wake-ups, and time advances only when none of them can run.

mod time;
mod watch;

use std::{
    cell::RefCell,
    fmt,
    panic::AssertUnwindSafe,
    pin::pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures::{
    FutureExt as _,
    channel::oneshot,
    executor::{LocalPool, LocalSpawner},
    future::{BoxFuture, poll_fn},
    task::SpawnExt as _,
};
use openraft::{AsyncRuntime, Instant as _, OptionalSend, TokioRuntime};
use rand::{SeedableRng as _, rngs::SmallRng};

pub(crate) use self::time::SimInstant;
use self::time::{Sleep, Timeout};

thread_local! {
    static SPAWNER: RefCell<Option<LocalSpawner>> = const { RefCell::new(None) };
    static RANDOM: RefCell<SmallRng> = RefCell::new(SmallRng::seed_from_u64(0));
}

/// The result of a task. Dropping it leaves the task running.
pub(crate) type SimJoinHandle<T> = BoxFuture<'static, Result<T, SimJoinError>>;

/// A task has panicked. The panic hook has printed its message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SimJoinError;

impl fmt::Display for SimJoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the task has panicked")
    }
}

/// The tasks of one simulation. A thread runs one at a time.
#[derive(Debug)]
pub(crate) struct SimRuntime(LocalPool);

impl SimRuntime {
    /// Starts a simulation at time zero.
    pub(crate) fn with_seed(seed: u64) -> Self {
        let pool = LocalPool::new();
        SPAWNER.set(Some(pool.spawner()));
        RANDOM.set(SmallRng::seed_from_u64(seed));
        time::reset();
        Self(pool)
    }
}

impl AsyncRuntime for SimRuntime {
    type JoinError = SimJoinError;
    type JoinHandle<T: OptionalSend + 'static> = SimJoinHandle<T>;
    type Sleep = Sleep;
    type Instant = SimInstant;
    type TimeoutError = &'static str;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = SmallRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = watch::OrderedWatch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let (sender, result) = oneshot::channel();
        start(future.map(|output| drop(sender.send(output))).boxed());
        result.map(|sent| sent.or(Err(SimJoinError))).boxed()
    }

    fn sleep(duration: Duration) -> Sleep {
        Sleep::until(SimInstant::now() + duration)
    }

    fn sleep_until(deadline: SimInstant) -> Sleep {
        Sleep::until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(limit: Duration, future: F) -> Timeout<F> {
        Timeout::new(future, Self::sleep(limit))
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: SimInstant,
        future: F,
    ) -> Timeout<F> {
        Timeout::new(future, Sleep::until(deadline))
    }

    fn is_panic(_error: &SimJoinError) -> bool {
        true
    }

    fn thread_rng() -> SmallRng {
        RANDOM.with_borrow_mut(SmallRng::from_rng)
    }

    fn new(_threads: usize) -> Self {
        Self::with_seed(0)
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        let mut future = pin!(future);
        // The future may borrow, so it is no task of the pool. It is polled whenever they rest.
        let mut context = Context::from_waker(Waker::noop());
        loop {
            if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
                return output;
            }
            let polls = time::polls();
            self.0.run_until_stalled();
            if time::polls() == polls {
                assert!(
                    time::advance(),
                    "deadlock: no task can run, and no timer is set"
                );
                self.0.run_until_stalled();
            }
        }
    }
}

fn start(task: BoxFuture<'static, ()>) {
    let mut task = AssertUnwindSafe(task).catch_unwind();
    let counted = poll_fn(move |context| {
        time::count_poll();
        task.poll_unpin(context).map(drop)
    });
    // A destructor may start a task after the end of the simulation, which is then dropped.
    SPAWNER.with_borrow(|spawner| spawner.as_ref().and_then(|it| it.spawn(counted).ok()));
}
