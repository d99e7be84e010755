//! Finds a task without a health check whose process hangs: the kernel completes its clients'
//! handshakes, and the process accepts none of them.

use alloc::collections::BTreeSet;
use core::{net::SocketAddr, time::Duration};

/// A connection in the queue of a listener: the listener's port, and the client.
type Queued = (u16, SocketAddr);

/// The queues of one task's listeners.
#[derive(Debug, Default)]
pub struct AcceptQueues(BTreeSet<Queued>);

impl AcceptQueues {
    /// The time between two looks.
    pub const PERIOD: Duration = Duration::from_secs(15);

    /// Takes a look at the queues. Returns a port at which a connection has waited since the last
    /// one. The queue of a busy server is never empty, but has other connections each time.
    pub fn stalled_port(&mut self, queued: BTreeSet<Queued>) -> Option<u16> {
        let port = self.0.intersection(&queued).next().map(|(port, _)| *port);
        self.0 = queued;
        port
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_connection_that_waits_through_a_period_shows_a_stall() {
        let mut queues = AcceptQueues::default();
        let looks: [&[u16]; 5] = [&[1], &[2, 3], &[3, 4], &[3, 4], &[]];
        let found = looks.map(|clients| {
            let queued = clients
                .iter()
                .map(|port| (80, ([10, 0, 0, 2], *port).into()));
            queues.stalled_port(queued.collect())
        });
        assert_eq!(found, [None, None, Some(80), Some(80), None]);
    }
}
