//! Sends a container's lines to a log collector: Fluentd, a GELF server, Splunk, CloudWatch Logs
//! or a log plugin.
//!
//! `delivery` buffers, batches and retries for all of them, in a thread of its own. Each of the
//! others implements `protocol` over a `stream`, `http` or a FIFO. Nothing here runs for other
//! drivers.

mod cloudwatch;
mod delivery;
mod environment;
mod fluentd;
mod gelf;
mod http;
pub mod plugin;
mod protocol;
mod splunk;

use std::io;

use swarm_executor_base::Error;
use swarm_model::logs::driver::Collector;

pub(crate) use self::delivery::{Buffering, Delivery, Warn};
pub use self::environment::Environment;
use self::protocol::{Failure, Protocol};
use crate::forward::Origin;

/// Fails if the node's files or settings do not allow a container to start. It connects only to a
/// collector that the options require, and then blocks for up to 10 seconds for each address.
pub fn check(collector: &Collector, environment: &Environment) -> Result<(), Error> {
    let opened = open(collector, &Origin::default(), environment);
    let checked = opened.and_then(|mut protocol| protocol.check());
    checked.map_err(|failure| Error::Logger {
        reason: format!("{}: {failure}", collector.description()),
    })
}

pub(crate) fn start(
    collector: &Collector,
    origin: &Origin,
    environment: &Environment,
    buffering: Buffering,
    warn: Warn,
) -> io::Result<Delivery> {
    environment.enter_network()?;
    // In the node's files the tag is an attribute. Records have a place of its own for it.
    let mut origin = origin.clone();
    let Origin {
        attributes, tag, ..
    } = &mut origin;
    attributes.retain(|name, value| name != "tag" || value != tag);
    let protocol = open(collector, &origin, environment).map_err(io::Error::other)?;
    Delivery::start(protocol, collector.description(), buffering, warn)
}

/// Sends nothing yet.
fn open(
    collector: &Collector,
    origin: &Origin,
    environment: &Environment,
) -> Result<Box<dyn Protocol>, Failure> {
    Ok(match collector {
        Collector::Fluentd(options) => {
            Box::new(fluentd::Client::new(options, origin, environment)?)
        }
        Collector::Gelf(options) => Box::new(gelf::Client::new(options, origin)),
        Collector::Splunk(options) => Box::new(splunk::Client::new(options, origin, environment)?),
        Collector::CloudWatch(options) => {
            Box::new(cloudwatch::Client::new(options, origin, environment)?)
        }
    })
}
