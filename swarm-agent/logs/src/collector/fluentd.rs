//! Fluentd's Forward protocol, version 1, with the records of Docker's driver.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rmp::{decode, encode};
use rustls::ClientConfig;
use swarm_executor_base::sys::random::random;
use swarm_model::logs::driver::Fluentd;

use super::environment::Environment;
use super::protocol::{Failure, Line, Policy, Protocol};
use crate::forward::Origin;
use crate::stream::Stream;

/// The extension type of MessagePack for a time with nanoseconds.
const EVENT_TIME: i8 = 0;

pub(super) struct Client {
    options: Fluentd,
    origin: Origin,
    tls: Option<Arc<ClientConfig>>,
    stream: Option<Stream>,
}

impl Client {
    pub(super) fn new(
        options: &Fluentd,
        origin: &Origin,
        environment: &Environment,
    ) -> io::Result<Self> {
        let is_secure = options.address.starts_with("tls://");
        let tls = is_secure.then(|| environment.tls().map(Arc::new));
        Ok(Self {
            options: options.clone(),
            origin: origin.clone(),
            tls: tls.transpose()?,
            stream: None,
        })
    }

    /// The last connection if it can still be used, or else a new one.
    fn connection(&mut self) -> io::Result<Stream> {
        let max_age = self.options.reconnect_interval.unwrap_or(Duration::MAX);
        if let Some(mut stream) = self.stream.take()
            && stream.opened.elapsed() < max_age
            && stream.is_open()
        {
            return Ok(stream);
        }
        let mut stream = Stream::connect(&self.options.address, self.tls.as_ref())?;
        stream.set_timeouts(self.options.read_timeout, self.options.write_timeout)?;
        Ok(stream)
    }

    /// Message mode: `[tag, time, record, {}]` for each line.
    fn messages(&self, lines: &[Line]) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for line in lines {
            encode::write_array_len(&mut bytes, 4)?;
            encode::write_str(&mut bytes, &self.origin.tag)?;
            self.write_entry(&mut bytes, line)?;
            encode::write_map_len(&mut bytes, 0)?;
        }
        Ok(bytes)
    }

    /// Forward mode, so that one acknowledgement covers all lines:
    /// `[tag, [[time, record], ...], {"chunk": id}]`.
    fn chunk(&self, lines: &[Line], id: &str) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        encode::write_array_len(&mut bytes, 3)?;
        encode::write_str(&mut bytes, &self.origin.tag)?;
        encode::write_array_len(&mut bytes, count(lines.len())?)?;
        for line in lines {
            encode::write_array_len(&mut bytes, 2)?;
            self.write_entry(&mut bytes, line)?;
        }
        write_map(&mut bytes, &[("chunk", id)].into())?;
        Ok(bytes)
    }

    /// The time and the record.
    fn write_entry(&self, bytes: &mut Vec<u8>, line: &Line) -> io::Result<()> {
        let time = line.since_epoch();
        if self.options.sub_second_precision {
            let seconds = u32::try_from(time.as_secs()).unwrap_or(u32::MAX);
            encode::write_ext_meta(bytes, 8, EVENT_TIME)?;
            bytes.extend(seconds.to_be_bytes());
            bytes.extend(time.subsec_nanos().to_be_bytes());
        } else {
            encode::write_uint(bytes, time.as_secs())?;
        }
        let name = format!("/{}", self.origin.name);
        let part = line.part.map(|part| {
            [
                ("partial_message", "true".to_owned()),
                ("partial_id", hex::encode(part.id)),
                ("partial_ordinal", part.ordinal.to_string()),
                ("partial_last", part.is_last.to_string()),
            ]
        });
        let mut record = BTreeMap::from([
            ("container_id", self.origin.id.as_str()),
            ("container_name", name.as_str()),
            ("source", line.stream()),
            ("log", line.text.as_str()),
        ]);
        let attributes = self.origin.attributes.iter();
        record.extend(attributes.map(|(name, value)| (name.as_str(), value.as_str())));
        let part = part.iter().flatten();
        record.extend(part.map(|(name, value)| (*name, value.as_str())));
        write_map(bytes, &record)
    }
}

fn count(length: usize) -> io::Result<u32> {
    u32::try_from(length).map_err(io::Error::other)
}

fn write_map(bytes: &mut Vec<u8>, map: &BTreeMap<&str, &str>) -> io::Result<()> {
    encode::write_map_len(bytes, count(map.len())?)?;
    for (name, value) in map {
        encode::write_str(bytes, name)?;
        encode::write_str(bytes, value)?;
    }
    Ok(())
}

/// Reads `{"ack": id}`.
fn is_acknowledged(stream: &mut Stream, id: &str) -> bool {
    let mut buffer = [0; 64];
    decode::read_map_len(stream).is_ok_and(|length| length == 1)
        && ["ack", id].into_iter().all(|expected| {
            decode::read_str(stream, &mut buffer).is_ok_and(|text| text == expected)
        })
}

impl Protocol for Client {
    fn policy(&self) -> Policy {
        Policy {
            buffer_lines: self.options.max_lines,
            pauses: (self.options.retry_wait, Duration::from_mins(1)),
            max_retries: self.options.max_retries,
            ..Policy::default()
        }
    }

    fn check(&mut self) -> Result<(), Failure> {
        if self.options.is_required {
            self.connection()?;
        }
        Ok(())
    }

    fn send(&mut self, lines: &[Line]) -> Result<(), Failure> {
        let mut stream = self.connection()?;
        if self.options.request_ack {
            // 32 hexadecimal digits are also Base64, which the protocol asks for.
            let id = hex::encode(random::<16>()?);
            stream.send(&self.chunk(lines, &id)?)?;
            if !is_acknowledged(&mut stream, &id) {
                return Err(Failure::Temporary("no acknowledgement".to_owned()));
            }
        } else {
            stream.send(&self.messages(lines)?)?;
        }
        self.stream = Some(stream);
        Ok(())
    }
}
