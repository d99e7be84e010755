//! The manager's log file and its rotation. The manager outlives the agent, so it writes to the file
//! itself, and a rotation copies and truncates, as logrotate's `copytruncate` does.

use std::{
    convert::Infallible,
    fs::{self, File},
    io,
    path::Path,
    time::Duration,
};

use tokio::{task::spawn_blocking, time::sleep};
use tracing::warn;

/// Size above which the log replaces `manager.log.1`.
const LIMIT_BYTES: u64 = 16 << 20;
const CHECK_PERIOD: Duration = Duration::from_secs(30);

/// Opens the log for appending, so that the manager continues at the start of a truncated file.
pub(super) fn open(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

pub(super) async fn keep_rotating(path: &Path) -> Infallible {
    loop {
        let log = path.to_owned();
        if let Ok(Err(error)) = spawn_blocking(move || rotate(&log, LIMIT_BYTES)).await {
            warn!(finding = "retry", path = %path.display(), %error, "cannot rotate the manager's log; it keeps growing");
        }
        sleep(CHECK_PERIOD).await;
    }
}

/// The copy reads up to the present end, so only a line written just before the truncation is lost.
fn rotate(path: &Path, limit_bytes: u64) -> io::Result<()> {
    if !fs::metadata(path).is_ok_and(|log| log.len() > limit_bytes) {
        return Ok(());
    }
    let mut log = File::options().read(true).write(true).open(path)?;
    let mut older = File::create(path.with_extension("log.1"))?;
    io::copy(&mut log, &mut older)?;
    log.set_len(0)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_large_log_is_rotated_under_its_open_writer() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("manager.log");
        let mut writer = open(&path).unwrap();
        for line in ["one\n", "two\n", "three\n", "four\n", "five\n"] {
            writer.write_all(line.as_bytes()).unwrap();
            rotate(&path, 6).unwrap();
        }
        let read = |name| fs::read_to_string(directory.path().join(name)).unwrap();
        assert_eq!(read("manager.log.1"), "three\nfour\n");
        assert_eq!(read("manager.log"), "five\n");
    }
}
