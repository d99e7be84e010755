//! Deadlines for calls to a file system that may hang, such as a share whose server is away. A
//! system call cannot be cancelled, so each has a thread that can be left behind.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use std::{fs, io};

use nix::unistd::{Pid, gettid};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::{keyed_lock::KeyedLock, mount_table};

/// How long a file system may take to respond.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The limit of a mount, which may resolve a name and authenticate.
pub const MOUNT_TIMEOUT: Duration = Duration::from_mins(1);
/// The limit of a copy. Its final sync shows in no counter.
pub const COPY_TIMEOUT: Duration = Duration::from_mins(10);
const PROBE_PERIOD: Duration = Duration::from_secs(1);

/// Held by the threads, so that repeated calls to a hung file system add none.
static LOCKS: LazyLock<KeyedLock> = LazyLock::new(KeyedLock::default);
/// The thread that holds each lock.
static HOLDERS: Mutex<BTreeMap<String, Pid>> = Mutex::new(BTreeMap::new());

/// A file system whose calls run one at a time.
#[derive(Clone, Debug)]
pub struct FileSystem {
    name: String,
    path: PathBuf,
}

impl FileSystem {
    pub fn at(path: impl AsRef<Path>) -> Self {
        Self::named(&path.as_ref().to_string_lossy(), &path)
    }

    /// For a file system whose path differs from call to call.
    pub fn named(name: &str, path: impl AsRef<Path>) -> Self {
        Self {
            name: name.to_owned(),
            path: path.as_ref().to_owned(),
        }
    }

    /// Waits for `work` as long as it, or the call before it, reads or writes. Without that it fails
    /// with `TimedOut` after `limit`, or when the file system ignores a probe. Work that has begun
    /// goes on, and its result is dropped before the next call begins.
    pub async fn call<T: Send + 'static>(
        &self,
        limit: Duration,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        tokio::select! {
            biased;
            done = detached(self.name.clone(), work) => done,
            error = self.until_stalled(limit) => Err(error),
        }
    }

    /// Like [`Self::call`], for the first access to the path.
    pub async fn look_up<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let path = self.path.clone();
        let work = move || {
            stat_fuse("-L", &path);
            work()
        };
        self.call(RESPONSE_TIMEOUT, work).await
    }

    /// Returns when the file system has ceased to respond.
    pub async fn until_frozen(&self) -> io::Error {
        self.until_stalled(Duration::MAX).await
    }

    async fn until_stalled(&self, limit: Duration) -> io::Error {
        let (period, probe_limit) = (PROBE_PERIOD.min(limit / 4), RESPONSE_TIMEOUT.min(limit));
        sleep(period).await;
        let (mut seen, mut since) = (self.io_counters(), Instant::now());
        let waited = loop {
            let responds = timeout(probe_limit, self.probe()).await.is_ok();
            let counters = self.io_counters();
            if counters != seen {
                (seen, since) = (counters, Instant::now());
            } else if !responds {
                break probe_limit;
            } else if since.elapsed() >= limit {
                break limit;
            }
            sleep(period).await;
        };
        let text = format!("its file system has not responded for {waited:?}");
        io::Error::new(io::ErrorKind::TimedOut, text)
    }

    /// The kernel does not cache statfs(2). An error is a response, too.
    async fn probe(&self) {
        let path = self.path.clone();
        let statfs = move || stat_fuse("-f", &path) || rustix::fs::statfs(&path).is_ok();
        drop(detached(format!("probe of {}", self.name), statfs).await);
    }

    /// The counters of the thread whose turn it is (proc_pid_io(5)).
    fn io_counters(&self) -> Option<String> {
        let thread = *HOLDERS.lock().get(&self.name)?;
        fs::read_to_string(format!("/proc/self/task/{thread}/io")).ok()
    }
}

/// Runs stat(1) on a path that is on FUSE, and returns whether it has. Not even SIGKILL ends the
/// wait for a request that a FUSE daemon has read, so a thread of ours would prevent our exit.
fn stat_fuse(option: &str, path: &Path) -> bool {
    let mut stat = Command::new("stat");
    stat.args([option, "--"]).arg(path);
    stat.stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    mount_table::is_below_fuse(path) && stat.status().is_ok()
}

async fn detached<T: Send + 'static>(
    name: String,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let alone = LOCKS.lock(&name).await;
    let (sender, done) = oneshot::channel();
    std::thread::Builder::new().spawn(move || {
        HOLDERS.lock().insert(name.clone(), gettid());
        let result = work();
        HOLDERS.lock().remove(&name);
        drop(sender.send((result, alone)));
    })?;
    Ok(done.await.map_err(io::Error::other)?.0)
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use super::*;

    #[tokio::test]
    async fn a_hung_call_times_out_and_the_next_begins_only_when_its_result_is_dropped() {
        let directory = tempfile::tempdir().unwrap();
        let (files, limit) = (FileSystem::at(&directory), Duration::from_millis(50));
        let ((release, released), result) = (mpsc::channel::<()>(), Arc::new(()));
        let late = Arc::downgrade(&result);
        let hung = files.call(limit, move || (released.recv(), result)).await;
        assert_eq!(
            hung.unwrap_err().to_string(),
            "its file system has not responded for 50ms"
        );
        let next = files.call(limit, || ()).await;
        assert_eq!(next.unwrap_err().kind(), io::ErrorKind::TimedOut);
        drop(release);
        assert_eq!(files.look_up(move || late.strong_count()).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn a_copy_that_progresses_outlasts_its_limit_and_so_does_the_call_behind_it() {
        let directory = tempfile::tempdir().unwrap();
        let (files, limit) = (FileSystem::at(&directory), Duration::from_millis(500));
        let (file, began) = (tempfile::tempfile_in(&directory).unwrap(), Instant::now());
        let copy = move || {
            while began.elapsed() < 3 * limit {
                io::Write::write_all(&mut &file, b"x").unwrap();
                std::thread::park_timeout(limit / 50);
            }
        };
        let (copied, next) = tokio::join!(
            files.call(limit, copy),
            files.call(limit, move || began.elapsed())
        );
        copied.unwrap();
        assert!(next.unwrap() >= 3 * limit);
    }
}
