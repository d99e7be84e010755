//! Waits for the signals of the programs.

use std::{
    io,
    os::fd::{AsFd as _, OwnedFd},
    path::{Path, PathBuf},
};

use swarm_abi::maps::{Wake, names};
use swarm_agent_datapath::Ring;
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::{Mutex, mpsc},
};
use tracing::error;

/// Signals that wait for the worker. More stay in the ring buffer.
const QUEUE: usize = 64;

/// A ring buffer, and what becomes readable with it.
pub(super) fn open<T>(bpffs: &Path, name: &'static str) -> io::Result<(Ring<T>, AsyncFd<OwnedFd>)> {
    let ring = Ring::open(bpffs, name).map_err(io::Error::other)?;
    let descriptor = ring.as_fd().try_clone_to_owned()?;
    #[expect(
        deprecated,
        reason = "an owned descriptor stays open, and the successor is unsafe"
    )]
    let signal = AsyncFd::with_interest(descriptor, Interest::READABLE)?;
    Ok((ring, signal))
}

/// The first packets for services that sleep.
#[derive(Debug)]
pub(crate) struct Wakes {
    sender: mpsc::Sender<Wake>,
    receiver: Mutex<mpsc::Receiver<Wake>>,
}

impl Wakes {
    pub(super) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE);
        Self {
            sender,
            receiver: receiver.into(),
        }
    }

    /// The next one. Cancel safe.
    pub(crate) async fn next(&self) -> Option<Wake> {
        self.receiver.lock().await.recv().await
    }

    /// Runs while the programs are loaded.
    pub(super) fn follow(&self, bpffs: PathBuf) -> impl Future<Output = ()> + use<> {
        let sender = self.sender.clone();
        async move {
            let (mut ring, signal) = match open(&bpffs, names::WAKES) {
                Ok(opened) => opened,
                Err(error) => {
                    return error!(finding = "restart", %error, "this node's clients cannot wake a service");
                }
            };
            while let Ok(mut ready) = signal.readable().await {
                for wake in &mut ring {
                    if sender.send(wake).await.is_err() {
                        return;
                    }
                }
                ready.clear_ready();
            }
        }
    }
}
