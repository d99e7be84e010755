//! Our own routes for the homes of volumes.
//!
//! | request | effect |
//! |---|---|
//! | `GET /swarm.v1/volumes[?copies=1]` | [`VolumeHomes`] |
//! | `GET /swarm.v1/volumes/NAME` | [`VolumeHome`], as the others return it too |
//! | `POST /swarm.v1/volumes/NAME/move?node=NODE` | begins a move; `DELETE` cancels it |
//! | `POST /swarm.v1/volumes/NAME/adopt?node=NODE[&empty=1][&pin=1]` | chooses the home; `DELETE` takes the pin back |
//! | `POST /swarm.v1/volumes/NAME/adopt?node=NODE&force=1` | takes a standby or sealed copy although the home serves |
//! | `POST /swarm.v1/volumes/NAME/sync[?force=1]` | requests a cycle of the standby copy |

use serde::{Deserialize, Serialize};
use swarm_model::{
    agent_call,
    id::NodeId,
    types::{Node, NodeState, Standby, Volume, VolumeData},
};

use crate::json::rfc3339;

/// The path of the list.
pub const PATH: &str = "/swarm.v1/volumes";
/// The parameter that has all nodes asked for their volumes.
pub const COPIES: &str = "copies";
/// The parameter that names a node.
pub const NODE: &str = "node";
/// The parameter of an adoption that begins without the data.
pub const EMPTY: &str = "empty";
/// The parameter of an adoption that keeps the volume although no service has a policy.
pub const PIN: &str = "pin";
/// The parameter that promotes a standby copy, or lets a cycle copy a source that looks wiped.
pub const FORCE: &str = "force";

/// The path of one volume, or of an action on it.
pub fn path(rest: &str) -> String {
    format!("{PATH}/{rest}")
}

/// The list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeHomes {
    /// Ordered by name.
    pub volumes: Vec<VolumeHome>,
    /// Names the nodes whose copies are missing.
    pub warnings: Vec<String>,
}

/// A volume of the swarm. One that no service follows has only its name and its copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeHome {
    /// Name.
    pub name: String,
    /// The identifier of the home. Empty while there is none.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The hostname of the home, or of the one that was lost.
    pub home: String,
    /// `new`, `searching`, `ready`, `moving`, `arriving`, `down`, `missing`, `lost` or `shared`.
    pub state: String,
    /// `auto`, `keep`, `move`, `cache`, or empty for `none`.
    pub policy: String,
    /// Whether it moves along when its tasks have to leave their node.
    pub moves_with_tasks: bool,
    /// Why a move was aborted, which task has started without the data, or what to do.
    pub message: String,
    /// The move that is under way.
    pub r#move: Option<VolumeMove>,
    /// What the nodes have under this name.
    pub copies: Vec<VolumeCopy>,
    /// Present if it has a standby copy, or should have one.
    pub standby: Option<VolumeStandby>,
}

/// A standby copy and its cycles, whose numbers rise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeStandby {
    /// The hostname of the node with the copy. Empty while there is none.
    pub node: String,
    /// The instant whose state the copy has.
    pub frozen_at: Option<String>,
    /// The length of its freeze, in nanoseconds.
    pub freeze: u64,
    /// The cycle that has made the copy.
    pub copied_cycle: u64,
    /// The last cycle that has begun.
    pub begun_cycle: u64,
    /// The last cycle that has ended.
    pub ended_cycle: u64,
    /// Whether a further one is requested.
    pub requested: bool,
    /// The reason why the standby copy is not renewed.
    pub message: String,
}

impl VolumeStandby {
    fn from_core(standby: &Standby, holder: Option<&Node>) -> Self {
        let copy = standby.copy.as_ref();
        Self {
            node: holder.map_or_default(hostname),
            frozen_at: copy.map(|it| rfc3339(it.frozen_at)),
            freeze: copy
                .and_then(|it| it.freeze.as_nanos().try_into().ok())
                .unwrap_or_default(),
            copied_cycle: copy.map_or(0, |it| it.cycle),
            begun_cycle: standby.cycle,
            ended_cycle: standby.ended,
            requested: standby.is_requested,
            message: if standby.is_automatic {
                String::new()
            } else {
                standby.message().to_owned()
            },
        }
    }
}

/// A move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeMove {
    /// The hostname of the target.
    pub target: String,
    /// `checking`, `copying`, `stopping`, `sealing` or `final`.
    pub phase: String,
    /// What the present pass has covered.
    pub done_bytes: u64,
    /// The space that the volume takes.
    pub total_bytes: u64,
}

/// A volume on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeCopy {
    /// The node's hostname.
    pub node: String,
    /// The space that it takes. `None` if it has driver options.
    pub bytes: Option<u64>,
    /// Whether a move has sealed it.
    pub sealed: bool,
}

/// A node as these routes name it.
pub fn hostname(node: &Node) -> String {
    let description = node.description.as_ref();
    description.map_or_else(|| node.id.to_string(), |it| it.hostname.clone())
}

impl VolumeHome {
    /// Whether the home's copy is the only one that tasks use.
    pub fn requires_home(&self) -> bool {
        matches!(self.policy.as_str(), "keep" | "move")
            && !matches!(self.state.as_str(), "searching" | "shared")
    }

    /// The record, without the copies.
    pub fn from_core(volume: &Volume, nodes: &[Node]) -> Self {
        let find = |id: &NodeId| nodes.iter().find(|node| node.id == *id);
        let state = match (find(&volume.node), volume.data) {
            (None, VolumeData::Expected) => "searching",
            (None, _) => "lost",
            _ if volume.moving.is_some() => "moving",
            (_, VolumeData::Shared) => "shared",
            (_, VolumeData::Missing) => "missing",
            (Some(node), _) if node.status.state == NodeState::Down => "down",
            (_, VolumeData::Expected) => "new",
            (_, VolumeData::Chosen | VolumeData::Empty | VolumeData::Arriving) => "arriving",
            (_, VolumeData::Present) => "ready",
        };
        Self {
            name: volume.name.clone(),
            node_id: volume.node.to_string(),
            // The copies are listed by the nodes' present names.
            home: find(&volume.node).map_or_else(|| volume.hostname.clone(), hostname),
            state: state.to_owned(),
            policy: volume.policy().name().to_owned(),
            moves_with_tasks: volume.moves_with_tasks(),
            message: volume.message.clone(),
            r#move: volume.moving.as_ref().map(|moving| VolumeMove {
                target: find(&moving.target).map_or_default(hostname),
                phase: moving.phase.name().to_owned(),
                done_bytes: moving.done_bytes,
                total_bytes: moving.total_bytes,
            }),
            copies: Vec::new(),
            standby: (volume.standby.as_ref())
                .filter(|standby| !standby.is_automatic || standby.copy.is_some())
                .map(|it| VolumeStandby::from_core(it, find(&it.copy_node))),
        }
    }
}

impl VolumeCopy {
    /// What a node has replied.
    pub fn from_core(node: &str, copy: &agent_call::VolumeCopy) -> Self {
        Self {
            node: node.to_owned(),
            bytes: (!copy.has_options).then_some(copy.bytes),
            sealed: copy.is_sealed,
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::types::NodeDescription;

    use super::*;

    #[test]
    fn a_home_has_the_present_name_of_its_node_and_a_lost_one_the_last() {
        let volume = Volume {
            hostname: "old".into(),
            ..Volume::default()
        };
        let renamed = Node {
            description: Some(NodeDescription {
                hostname: "new".into(),
                ..NodeDescription::default()
            }),
            ..Node::default()
        };
        assert_eq!(VolumeHome::from_core(&volume, &[renamed]).home, "new");
        assert_eq!(VolumeHome::from_core(&volume, &[]).home, "old");
    }
}
