//! Our own routes for bans.
//!
//! | request | effect |
//! |---|---|
//! | `GET /swarm.v1/bans` | [`BanList`] |
//! | `POST /swarm.v1/bans/add` | takes a [`BanRequest`], and returns [`BansChanged`] |
//! | `POST /swarm.v1/bans/remove` | the same without a duration |

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swarm_model::types::{AddressRange, Ban, BanChange};

use crate::{HttpError, json::rfc3339};

/// The path of the list.
pub const PATH: &str = "/swarm.v1/bans";
/// The path of an addition.
pub const ADD_PATH: &str = "/swarm.v1/bans/add";
/// The parameter with which an addition skips the ranges that cover a node, in place of failing.
pub const SKIP_NODES: &str = "skipNodes";
/// The path of a removal.
pub const REMOVE_PATH: &str = "/swarm.v1/bans/remove";

/// The bans that are in force on a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BanList {
    /// Ordered by address.
    pub bans: Vec<BanInfo>,
    /// Says which nodes do not enforce them.
    pub warnings: Vec<String>,
}

/// Where a ban applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// On the host that was asked.
    Host,
    /// On every node.
    Swarm,
}

/// One ban.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BanInfo {
    /// `ADDRESS[/N]`.
    pub address: String,
    /// `local` or `swarm`, as for networks.
    pub scope: String,
    /// When it ends, in RFC 3339. `None` if it lasts until it is removed.
    pub until: Option<String>,
}

impl BanInfo {
    /// A ban of the list with this scope.
    pub fn from_core(ban: &Ban, scope: Scope) -> Self {
        let scope = match scope {
            Scope::Host => "local",
            Scope::Swarm => "swarm",
        };
        Self {
            address: ban.range.to_string(),
            scope: scope.to_owned(),
            until: (ban.until != Ban::FOREVER).then(|| rfc3339(ban.until)),
        }
    }
}

/// The body of an addition or a removal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct BanRequest {
    /// Each is `ADDRESS[/N]`.
    pub addresses: Vec<String>,
    /// Nanoseconds. Without it, bans last until they are removed.
    pub duration: Option<u64>,
}

impl BanRequest {
    /// The request as an addition.
    pub fn addition(&self) -> Result<BanChange, HttpError> {
        if self.duration == Some(0) {
            return Err(HttpError::invalid("the duration of a ban must be positive"));
        }
        Ok(BanChange::Add {
            ranges: self.ranges()?,
            duration: self.duration.map(Duration::from_nanos),
        })
    }

    /// The request as a removal.
    pub fn removal(&self) -> Result<BanChange, HttpError> {
        if self.duration.is_some() {
            return Err(HttpError::invalid("the removal of a ban takes no duration"));
        }
        let ranges = self.ranges()?;
        Ok(BanChange::Remove { ranges })
    }

    fn ranges(&self) -> Result<Vec<AddressRange>, HttpError> {
        let ranges = self
            .addresses
            .iter()
            .map(|text| text.parse::<AddressRange>());
        let ranges: Result<_, _> = ranges.collect();
        ranges.map_err(|error| HttpError::invalid(error.to_string()))
    }
}

/// The response to a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BansChanged {
    /// Where the change does less than the operator may expect.
    pub warnings: Vec<String>,
}
