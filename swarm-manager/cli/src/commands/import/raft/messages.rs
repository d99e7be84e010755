//! The fields of etcd's and SwarmKit's protobuf messages that lead to secrets and registry logins.

use prost::Message;

/// Data that may be encrypted.
#[derive(Message)]
pub(super) struct Envelope {
    #[prost(int32, tag = "1")]
    pub(super) algorithm: i32,
    #[prost(bytes, tag = "2")]
    pub(super) data: Vec<u8>,
    #[prost(bytes, tag = "3")]
    pub(super) nonce: Vec<u8>,
}

/// A record of the write-ahead log.
#[derive(Message)]
pub(super) struct Record {
    #[prost(int64, tag = "1")]
    pub(super) kind: i64,
    #[prost(uint32, tag = "2")]
    pub(super) crc: u32,
    #[prost(bytes, tag = "3")]
    pub(super) data: Vec<u8>,
}

#[derive(Message)]
pub(super) struct Entry {
    /// Not zero for a change of the membership.
    #[prost(int32, tag = "1")]
    pub(super) kind: i32,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    /// An [`Envelope`] around a [`Transaction`].
    #[prost(bytes, tag = "4")]
    pub(super) data: Vec<u8>,
}

/// The record that says that a snapshot is complete.
#[derive(Message)]
pub(super) struct SnapshotMark {
    #[prost(uint64, tag = "1")]
    pub(super) index: u64,
}

#[derive(Message)]
pub(super) struct SnapshotFile {
    #[prost(uint32, tag = "1")]
    pub(super) crc: u32,
    /// A [`Snapshot`].
    #[prost(bytes, tag = "2")]
    pub(super) data: Vec<u8>,
}

#[derive(Message)]
pub(super) struct Snapshot {
    /// An [`Envelope`] around a [`State`].
    #[prost(bytes, tag = "1")]
    pub(super) data: Vec<u8>,
}

#[derive(Message)]
pub(super) struct State {
    #[prost(message, required, tag = "3")]
    pub(super) store: Store,
}

#[derive(Message)]
pub(super) struct Store {
    #[prost(message, repeated, tag = "2")]
    pub(super) services: Vec<Service>,
    #[prost(message, repeated, tag = "6")]
    pub(super) secrets: Vec<Secret>,
}

#[derive(Message)]
pub(super) struct Transaction {
    #[prost(message, repeated, tag = "2")]
    pub(super) actions: Vec<Action>,
}

/// Has the whole object, also if it removes it.
#[derive(Message)]
pub(super) struct Action {
    #[prost(message, optional, tag = "3")]
    pub(super) service: Option<Service>,
    #[prost(message, optional, tag = "7")]
    pub(super) secret: Option<Secret>,
}

#[derive(Message)]
pub(super) struct Secret {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(message, required, tag = "3")]
    pub(super) spec: SecretSpec,
}

#[derive(Message, derive_more::Debug)]
#[prost(skip_debug)]
pub(super) struct SecretSpec {
    #[prost(bytes, tag = "2")]
    #[debug(skip)]
    pub(super) data: Vec<u8>,
}

#[derive(Message)]
pub(super) struct Service {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(message, required, tag = "3")]
    pub(super) spec: ServiceSpec,
}

#[derive(Message)]
pub(super) struct ServiceSpec {
    #[prost(message, required, tag = "2")]
    pub(super) task: TaskSpec,
}

#[derive(Message)]
pub(super) struct TaskSpec {
    #[prost(message, required, tag = "1")]
    pub(super) container: ContainerSpec,
}

#[derive(Message)]
pub(super) struct ContainerSpec {
    #[prost(message, required, tag = "10")]
    pub(super) pull: PullOptions,
}

#[derive(Message, derive_more::Debug)]
#[prost(skip_debug)]
pub(super) struct PullOptions {
    #[prost(string, tag = "64")]
    #[debug(skip)]
    pub(super) registry_auth: String,
}
