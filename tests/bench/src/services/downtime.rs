//! How long a change leaves a service's client without a reply.

use std::{
    net::{SocketAddr, TcpStream},
    thread,
    time::{Duration, Instant},
};

use anyhow::{anyhow, ensure};
use swarm_testkit::{http, lab::Lab, wait};

const TIMEOUT: Duration = Duration::from_mins(5);

/// The longest time between two pages, in seconds.
pub(super) fn downtime(
    lab: &Lab,
    server: SocketAddr,
    change: impl FnOnce() -> anyhow::Result<String> + Send,
) -> anyhow::Result<f64> {
    thread::scope(|scope| {
        let change = scope.spawn(change);
        let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
        lab.client().run(|| {
            wait::until("the change and a page after it", TIMEOUT, || {
                let is_over = change.is_finished();
                // A lost SYN would be sent again only after a second.
                TcpStream::connect_timeout(&server, Duration::from_millis(100))?;
                http::get(server, "/")?;
                longest = longest.max(last.elapsed());
                last = Instant::now();
                ensure!(is_over, "the change goes on");
                Ok(())
            })
        })?;
        change.join().map_err(|_| anyhow!("a thread panicked"))??;
        Ok(longest.as_secs_f64())
    })
}
