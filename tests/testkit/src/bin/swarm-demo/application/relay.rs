//! Carries connections from the machine's loopback to the same address in a host's namespace, so
//! that a browser on the machine reaches the page. Nothing else of the lab becomes reachable.

use std::{
    io,
    net::{Shutdown, TcpListener, TcpStream},
    os::fd::AsFd as _,
    thread,
};

use clap::Args;
use swarm_testkit::netns::Netns;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The name of the host's namespace
    namespace: String,
}

/// Standard input is the listening socket.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let listener = TcpListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    let (host, address) = (Netns::named(&options.namespace), listener.local_addr()?);
    for browser in listener.incoming().flatten() {
        host.spawn(move || Ok(relay(&browser, &TcpStream::connect(address)?)?));
    }
    Ok(())
}

fn relay(browser: &TcpStream, agent: &TcpStream) -> io::Result<()> {
    thread::scope(|scope| {
        scope.spawn(|| carry(browser, agent));
        carry(agent, browser)
    })
}

/// Passes the end of the stream on, also after an error.
fn carry(mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
    let copied = to
        .set_nodelay(true)
        .and_then(|()| io::copy(&mut from, &mut to));
    to.shutdown(Shutdown::Write)?;
    copied.map(drop)
}
