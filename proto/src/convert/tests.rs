use std::fmt::Debug;

use prost::Message;
use serde::de::DeserializeOwned;
use swarm_model::{
    agent_call::{AgentRequest, CallFailure, CallInput, ReplyItem},
    assignments::{Assignment, AssignmentKey, AttachRequest},
    autolock::ManagerLock,
    id::NodeId,
    requests::ServiceCounts,
    types::{
        Cluster, Network, Node, PortConfig, Service, ServiceSpec, StoredFile, Task, TaskSpec,
        TaskState,
    },
};
use swarm_samples::distinct_samples;

use super::*;
use crate::client::{
    AgentEvent, ClusterEvent, InitRequest, Initialized, LogBatch, LogSubscription, ManagerInfo,
    ManagerState, NodeCertificate, Trust, Welcome, logs::LogPublication,
};

/// Converts a core value to a message, encodes it, and converts it back.
fn send<T: Wire<Message: Message + Default>>(value: &T) -> Result<T, ConvertError> {
    let bytes = value.to_wire().encode_to_vec();
    T::from_wire(T::Message::decode(bytes.as_slice()).unwrap())
}

fn survives<T>()
where
    T: Wire<Message: Message + Default + PartialEq + Debug> + DeserializeOwned,
{
    for value in distinct_samples::<T>().unwrap() {
        let arrived = send(&value).unwrap();
        assert_eq!(arrived.to_wire(), value.to_wire());
    }
}

#[test]
fn every_value_is_received_as_it_was_sent() {
    survives::<Cluster>();
    survives::<Service>();
    survives::<Task>();
    survives::<Node>();
    survives::<Network>();
    survives::<StoredFile>();
    survives::<swarm_model::requests::VolumeChange>();
    survives::<swarm_model::types::BanChange>();
    survives::<swarm_model::types::BanOutcome>();
    survives::<swarm_model::types::User>();
    survives::<RemovedNodes>();
    survives::<Assignment>();
    survives::<AssignmentKey>();
    survives::<AttachRequest>();
    survives::<AgentEvent>();
    survives::<Welcome>();
    survives::<ManagerInfo>();
    survives::<Trust>();
    survives::<LogSubscription>();
    survives::<LogBatch>();
    survives::<LogPublication>();
    survives::<AgentRequest>();
    survives::<CallInput>();
    survives::<ReplyItem>();
    survives::<CallFailure>();
    survives::<swarm_model::agent_call::NetworkTestReport>();
    survives::<InitRequest>();
    survives::<Initialized>();
    survives::<ManagerState>();
    survives::<NodeCertificate>();
    survives::<ServiceCounts>();
    survives::<ClusterEvent>();
    survives::<swarm_model::requests::Findings>();
}

#[test]
fn the_cas_private_key_and_the_unlock_key_are_never_sent() {
    for cluster in distinct_samples::<Cluster>().unwrap() {
        let arrived = send(&cluster).unwrap();
        assert_eq!(arrived.lock, ManagerLock::default());
        assert_eq!(arrived.root_ca.key_pem, "");
        assert_eq!(arrived.root_ca.rotation.unwrap().key_pem, "");
        assert_eq!(arrived.spec, cluster.spec);
    }
}

/// An older peer omits fields, and a newer one sends unknown ones.
#[test]
fn messages_of_older_and_newer_peers_are_read() {
    let nothing = TaskSpec::from_wire(wire::TaskSpec::default());
    assert_eq!(nothing, Ok(TaskSpec::default()));
    assert_eq!(send(&TaskSpec::default()), Ok(TaskSpec::default()));
    assert_eq!(TaskState::from_wire(0), Ok(TaskState::New));
    let task = distinct_samples::<Task>().unwrap().remove(0);
    let mut bytes = task.to_wire().encode_to_vec();
    bytes.extend([0xfa, 0x7f, 1, b'x']); // unknown field 2047 with one byte
    let message = wire::Task::decode(bytes.as_slice()).unwrap();
    assert_eq!(Task::from_wire(message).unwrap().to_wire(), task.to_wire());
}

#[test]
fn a_value_that_core_cannot_represent_is_refused_and_its_field_named() {
    let refusal = |change: fn(&mut wire::ServiceSpec)| {
        let mut spec = ServiceSpec::replicated("web", "web", 1).to_wire();
        change(&mut spec);
        ServiceSpec::from_wire(spec).unwrap_err().to_string()
    };
    assert_eq!(
        refusal(|spec| spec.mode = None),
        "mode: a value is missing or of an unknown kind"
    );
    assert_eq!(
        refusal(|spec| {
            let port = wire::PortConfig {
                target_port: 65_536,
                ..PortConfig::default().to_wire()
            };
            let ports = vec![port];
            spec.endpoint = Some(wire::EndpointSpec { mode: 1, ports });
        }),
        "endpoint.ports.target_port: 65536 is out of range"
    );
    assert_eq!(
        refusal(|spec| {
            spec.update = Some(wire::UpdateConfig {
                order: 9,
                ..wire::UpdateConfig::default()
            });
        }),
        "update.order: 9 is not a known UpdateOrder"
    );
    assert!(NodeId::from_wire("../etc".to_owned()).is_err());
}
