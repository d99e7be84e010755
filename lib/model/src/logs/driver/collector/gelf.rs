//! The options of `gelf`.

use alloc::{format, string::String};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{MAX_COUNT, compression_level, number, required};
use crate::logs::driver::{LogRefusal, Options, with_port};

pub(crate) const OPTIONS: &[&str] = &[ADDRESS, COMPRESSION, LEVEL, MAX_RECONNECT, RECONNECT_DELAY];

const ADDRESS: &str = "gelf-address";
const COMPRESSION: &str = "gelf-compression-type";
const LEVEL: &str = "gelf-compression-level";
const MAX_RECONNECT: &str = "gelf-tcp-max-reconnect";
const RECONNECT_DELAY: &str = "gelf-tcp-reconnect-delay";

/// A server of the Graylog Extended Log Format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gelf {
    /// `udp://HOST:PORT` or `tcp://HOST:PORT`.
    pub address: String,
    /// For UDP.
    pub compression: GelfCompression,
    /// From 0 to 9.
    pub compression_level: u32,
    /// For TCP. `None` means no limit.
    pub max_reconnects: Option<u32>,
    /// For TCP.
    pub reconnect_delay: Duration,
}

/// The values of `gelf-compression-type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GelfCompression {
    /// RFC 1952.
    Gzip,
    /// RFC 1950.
    Zlib,
    /// Plain JSON.
    None,
}

impl Gelf {
    pub(super) fn of(option: Options<'_, '_>) -> Result<Self, LogRefusal> {
        let (scheme, rest) = required(ADDRESS, option)?
            .split_once("://")
            .unwrap_or_default();
        let (misplaced, reason) = match scheme {
            "udp" => ([MAX_RECONNECT, RECONNECT_DELAY], "it is only valid for TCP"),
            "tcp" => ([COMPRESSION, LEVEL], "compression is only supported on UDP"),
            _ => {
                return Err(LogRefusal::value(
                    ADDRESS,
                    "endpoint needs to be TCP or UDP",
                ));
            }
        };
        if let Some(name) = misplaced.into_iter().find(|name| option(name).is_some()) {
            return Err(LogRefusal::value(name, reason));
        }
        let server = with_port(rest.trim_end_matches('/'), None);
        let server =
            server.ok_or_else(|| LogRefusal::value(ADDRESS, "expected proto://host:port"))?;
        let compression = match option(COMPRESSION).map_or("gzip", String::as_str) {
            "gzip" => GelfCompression::Gzip,
            "zlib" => GelfCompression::Zlib,
            "none" => GelfCompression::None,
            other => {
                let reason = format!("'{other}' is not one of gzip, zlib and none");
                return Err(LogRefusal::value(COMPRESSION, reason));
            }
        };
        let delay = number(RECONNECT_DELAY, 0..=MAX_COUNT, option)?;
        Ok(Self {
            address: format!("{scheme}://{server}"),
            compression,
            compression_level: compression_level(LEVEL, option)?.unwrap_or(1),
            max_reconnects: number(MAX_RECONNECT, 0..=MAX_COUNT, option)?,
            reconnect_delay: Duration::from_secs(delay.unwrap_or(1)),
        })
    }
}
