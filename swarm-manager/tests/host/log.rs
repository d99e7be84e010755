//! The log of a running manager.

use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::ChildStderr,
    sync::watch,
};

use super::within;

/// A log that is read while it is written. Waiting tests are woken by new lines.
pub(super) struct Log(watch::Receiver<String>);

impl Log {
    /// Reads until the manager ends. With `shown`, the log is also printed.
    #[expect(
        clippy::print_stderr,
        reason = "the manager's log helps when a test fails"
    )]
    pub(super) fn read(from: ChildStderr, shown: bool) -> Self {
        let (sender, printed) = watch::channel(String::new());
        tokio::spawn(async move {
            let mut lines = BufReader::new(from).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                if shown {
                    eprintln!("{line}");
                }
                sender.send_modify(|text| {
                    text.push_str(&line);
                    text.push('\n');
                });
            }
        });
        Self(printed)
    }

    /// Waits until the log contains `text` at least `times` times.
    pub(super) async fn says(&self, text: &str, times: usize) {
        let mut printed = self.0.clone();
        let seen = printed.wait_for(|log| log.matches(text).count() >= times);
        let ended = within(text, seen).await.is_err();
        assert!(!ended, "the manager ended: {}", self.0.borrow().as_str());
    }

    /// How often the log contains `text` so far.
    pub(super) fn times(&self, text: &str) -> usize {
        self.0.borrow().matches(text).count()
    }

    /// The whole log. Waits until the manager has ended.
    pub(super) async fn whole(mut self) -> String {
        within("the end of the log", async {
            while self.0.changed().await.is_ok() {}
        })
        .await;
        self.0.borrow().clone()
    }
}
