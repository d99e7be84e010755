//! What `import docker` asks of a node that also runs dockerd. The serde names are the JSON of the
//! Engine API's route for it.

use alloc::{collections::BTreeMap, string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{import::Verdict, time::Timestamp, types::VolumeDriver};

/// A step of an import on one node.
#[derive(Clone, derive_more::Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase")]
pub enum ImportRequest {
    /// Describes the node, with these volumes and images. Changes nothing.
    Survey {
        volumes: Vec<String>,
        images: Vec<String>,
    },
    /// Makes one engine's volume equal to the other's, as far as its [`Verdict`] allows.
    CopyVolume {
        name: String,
        to_docker: bool,
        /// Zero for the first pass, during which the source may be in use. For the last pass, the
        /// time in the first one's [`ImportReply::Copied`].
        since: Timestamp,
    },
    /// Takes an image from dockerd, or from its registry if the reference has a digest or dockerd
    /// lacks it.
    CopyImage {
        reference: String,
        /// As in `X-Registry-Auth`.
        #[debug(skip)]
        auth: String,
    },
    /// Copies the anonymous volumes of the tasks of Docker's service to named volumes of ours. The
    /// first pass keeps dockerd from removing them, and the last one follows the tasks' stop.
    SaveAnonymousVolumes {
        service_id: String,
        service_name: String,
        is_last: bool,
    },
    /// Lets a later import overwrite what has been written to our copy of a volume so far.
    DiscardChanges { name: String },
    /// Lets the anonymous volumes of the tasks of our service outlive them.
    KeepAnonymousVolumes { service_id: String },
}

/// A reply is any number of [`Self::Progress`], and then one of the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::large_enum_variant,
    reason = "replies are few, and none is kept"
)]
pub enum ImportReply {
    /// Bytes so far.
    Progress(u64),
    Survey(Survey),
    /// The copy, which began at this time of the node's clock, is complete.
    Copied(Timestamp),
    Failed(String),
}

/// The two engines of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Survey {
    /// The node's ID in Docker's swarm; empty if dockerd is in none.
    pub docker_node: String,
    pub docker_socket: String,
    /// dockerd's `data-root`.
    pub docker_root: String,
    pub own_socket: String,
    /// Options of dockerd that the agent has not been given.
    pub settings: Vec<String>,
    /// Space for our volumes.
    pub own_free_bytes: u64,
    pub docker_free_bytes: u64,
    /// Those that run in Docker.
    pub containers: Vec<SurveyedContainer>,
    /// Those of the request that one of the engines has.
    pub volumes: Vec<SurveyedVolume>,
    pub images: Vec<SurveyedImage>,
    /// Docker's other containers, if they have volumes.
    pub stopped_containers: Vec<SurveyedContainer>,
    /// The names of all volumes in Docker, except anonymous ones.
    pub docker_volumes: Vec<String>,
    /// The host's rules of iptables, for those in `DOCKER-USER`.
    pub firewall: crate::netfilter::Dump,
    pub topology: crate::netfilter::Topology,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SurveyedContainer {
    pub name: String,
    /// The ID of its service, if it has one.
    pub service: String,
    /// Names by mount point.
    pub volumes: BTreeMap<String, String>,
    pub networks: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SurveyedVolume {
    pub name: String,
    pub driver: String,
    pub options: BTreeMap<String, String>,
    /// Its size on disk, if Docker has it.
    pub docker_bytes: Option<u64>,
    pub own_bytes: Option<u64>,
    /// Both engines have the name, and ours is no copy of Docker's.
    pub clashes: bool,
    /// What a copy in this direction would do. The survey fills in both.
    pub to_own: Option<Verdict>,
    pub to_docker: Option<Verdict>,
    /// Its plugin has the scope `global`: every node reaches the same data.
    pub is_global: bool,
}

impl SurveyedVolume {
    /// The plugin that has its data.
    pub fn plugin(&self) -> Option<&str> {
        Some(self.driver.as_str()).filter(|name| !VolumeDriver::named(name).is_local())
    }

    /// See [`VolumeDriver::makes_directory`].
    pub fn is_directory(&self) -> bool {
        VolumeDriver::named(&self.driver).makes_directory(&self.options)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SurveyedImage {
    pub reference: String,
    /// Empty if Docker lacks it.
    pub docker_id: String,
    pub bytes: u64,
    /// We have the same, or any if Docker has none.
    pub is_present: bool,
}
