//! Calls to network and IPAM plugins, and what their replies have in common.

use std::{net::IpAddr, str::FromStr, time::Duration};

use ipnet::IpNet;
use serde::de::DeserializeOwned;
use serde_json::Value;
use swarm_agent_plugin::{Error, Plugin};

/// How long a call may take. dockerd has no limit.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// An address or a subnet, with its prefix length.
pub(super) type Cidr = (IpAddr, u8);

pub(super) fn cidr(net: IpNet) -> Cidr {
    (net.addr(), net.prefix_len())
}

pub(super) fn cidr_text((address, prefix_len): Cidr) -> String {
    format!("{address}/{prefix_len}")
}

/// Go's text for a value that may be missing.
pub(super) fn text(value: Option<impl ToString>) -> String {
    value.map_or_default(|it| it.to_string())
}

/// Whether the plugin may have done what a failed call has asked for.
pub(super) const fn may_have_acted(error: &Error) -> bool {
    !error.is_absent() && !matches!(error, Error::Failed { .. })
}

/// Calls a method, such as `NetworkDriver.Join`.
pub(super) async fn call<'a>(
    plugin: &'a Plugin,
    method: &'static str,
    request: Value,
) -> Result<Reply<'a>, Error> {
    let value = plugin.call(method, &request, CALL_TIMEOUT).await?;
    Ok(Reply {
        plugin: plugin.name(),
        method,
        value,
    })
}

/// A reply, or an object in it. As in Go, the case of names does not matter, and `null` is the
/// same as a missing member.
#[derive(Debug)]
pub(super) struct Reply<'a> {
    pub(super) plugin: &'a str,
    pub(super) method: &'static str,
    pub(super) value: Value,
}

impl Reply<'_> {
    pub(super) fn get<T: DeserializeOwned + Default>(&self, name: &str) -> Result<T, Error> {
        let mut members = self.value.as_object().into_iter().flatten();
        let found = members.find(|(key, value)| key.eq_ignore_ascii_case(name) && !value.is_null());
        let Some((_, value)) = found else {
            return Ok(T::default());
        };
        T::deserialize(value).map_err(|_| self.invalid(format!("{name} has the wrong type")))
    }

    /// `None` if the text is empty.
    pub(super) fn parse<T: FromStr>(&self, name: &str) -> Result<Option<T>, Error> {
        let text: String = self.get(name)?;
        if text.is_empty() {
            return Ok(None);
        }
        let parsed = text.parse().map_err(|_| self.refuse(name, &text))?;
        Ok(Some(parsed))
    }

    pub(super) fn require<T: FromStr>(&self, name: &str) -> Result<T, Error> {
        let parsed = self.parse(name)?;
        parsed.ok_or_else(|| self.invalid(format!("{name} is missing")))
    }

    pub(super) fn object(&self, name: &str) -> Result<Self, Error> {
        Ok(self.part(self.get(name)?))
    }

    pub(super) fn objects(&self, name: &str) -> Result<Vec<Self>, Error> {
        let all: Vec<_> = self.get(name)?;
        Ok(all.into_iter().map(|it| self.part(it)).collect())
    }

    fn part(&self, members: serde_json::Map<String, Value>) -> Self {
        Self {
            plugin: self.plugin,
            method: self.method,
            value: members.into(),
        }
    }

    /// The error for a member with an unusable value.
    pub(super) fn refuse(&self, name: &str, value: &str) -> Error {
        let start: String = value.chars().take(64).collect();
        self.invalid(format!("{name} cannot be {start:?}"))
    }

    pub(super) fn invalid(&self, reason: String) -> Error {
        Error::InvalidReply {
            name: self.plugin.to_owned(),
            method: self.method,
            reason,
        }
    }
}
