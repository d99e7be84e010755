//! The table of the calls of the gRPC service `Control`.
//!
//! Four macros read the table. Each turns a row into one method, which has the row's name:
//!
//! | generated code | file |
//! |---|---|
//! | the Engine API's trait `ControlCalls` | `swarm-agent/engine-api/src/control_plane.rs` |
//! | the agent's implementation, which forwards to the client | `swarm-agent/src/engine/control_plane.rs` |
//! | the client `ControlClient` | `proto/src/client/control.rs` |
//! | the manager's dispatch to the handler | `swarm-manager/src/daemon/api/control/dispatch.rs` |
//!
//! A row has the signature that callers see, then the call of `control.proto` with its message:
//!
//! ```text
//! write remove_node(reference: &str, force: bool) -> ()
//!     = remove_node(RemoveNodeRequest { reference, force });
//! ```
//!
//! | part of a row | meaning |
//! |---|---|
//! | `read` | The reply is one message. The handler is a method of `Reader`. |
//! | `list` | The reply is streamed item by item. The handler is a method of `Reader`. |
//! | `write` | The request names its author. The handler is a method of `Writer`, which alone can commit. |
//! | `Message { field: argument }` | The message has a field for each argument, as in a struct expression. |
//! | `Message(argument)` | The only argument converts to the whole message. |
//! | `in ListNodesStream` | The name that tonic gives to the stream of a `list`. |
//! | `within 120` | The client's timeout in seconds, if it is not the usual one. |
//!
//! The handler takes the arguments as owned values. The compiler refuses a row that does not match
//! its message, and a call of `control.proto` without a row.
//!
//! `Watch`, `ListPastEvents`, `GetBackup` and `GetUnlockKey` have no row: their replies are events,
//! sealed bytes and a key, which both ends treat by hand.

/// The types that the rows name. A module that reads the table imports all of them.
pub mod prelude {
    pub use core::time::Duration;

    pub use crate::{
        agent_call::BackupOutcome,
        id::{FileId, NodeId, ServiceId},
        requests::{
            ApiCertificate, BackupChange, BackupChanged, BackupReport, ClusterChange, Deployment,
            DeploymentPlan, Grant, Leftover, OpenedRelease, Preview, RebalancePlan, ReleaseRow,
            Rotation, ServiceCounts, ServiceSelection, StackRollback, TaskScope, VolumeChange,
        },
        types::{
            BanChange, BanOutcome, BanShard, Cluster, FileKind, FileSpec, Network, NetworkSpec,
            Node, NodeSpec, Service, ServiceSpec, StoredFile, Task, User, UserSpec, Version,
            Volume,
        },
    };
}

/// Passes all rows of [the table](crate::requests::calls) to the macro `$generate`.
///
/// A `reference` is an identifier, a name or an unambiguous prefix of an identifier. A `version` is
/// the one that a change is based on.
#[macro_export]
macro_rules! control_calls {
    ($generate:ident) => {
        $generate! {
            // The cluster.

            /// Gets the cluster object. It contains the secrets of the join tokens, but not the
            /// private key of the certificate authority.
            read cluster() -> Cluster
                = get_cluster(Empty {});

            /// Changes the cluster's settings and rotates tokens. It also starts a rotation of the
            /// root if the change requests one.
            write update_cluster(change: &ClusterChange) -> Cluster
                = update_cluster(UpdateClusterRequest(change));

            /// Moves the packets between nodes to another UDP port.
            write change_data_path_port(port: u16) -> Cluster
                = change_data_path_port(DataPathPortRequest { port });

            // Nodes.

            /// Gets all nodes.
            list nodes() -> Vec<Node>
                = list_nodes(Empty {}) in ListNodesStream;

            /// Gets a node. A node's name is its hostname.
            read node(reference: &str) -> Node
                = get_node(Reference { text: reference });

            /// Replaces a node's specification.
            write update_node(id: &NodeId, version: Version, spec: &NodeSpec) -> Node
                = update_node(UpdateNodeRequest { id, version, spec });

            /// Removes a node that is down, or any worker with `force`.
            write remove_node(reference: &str, force: bool) -> ()
                = remove_node(RemoveNodeRequest { reference, force });

            // Services and tasks.

            /// Gets the selected services, or all of them from a leader of 0.6.0.
            list services(selection: &ServiceSelection) -> Vec<Service>
                = list_services(ListServicesRequest(selection)) in ListServicesStream;

            /// Gets the task counts of all services.
            list service_counts() -> Vec<ServiceCounts>
                = list_service_statuses(Empty {}) in ListServiceStatusesStream;

            /// Gets a service.
            read service(reference: &str) -> Service
                = get_service(Reference { text: reference });

            /// Creates a service.
            write create_service(spec: &ServiceSpec) -> Service
                = create_service(CreateServiceRequest { spec });

            /// Returns where the tasks of a service would run, without creating it.
            read preview_service(spec: &ServiceSpec) -> Preview
                = preview_service(CreateServiceRequest { spec });

            /// Returns what a deployment would do. It changes nothing, but the writes that it tries
            /// on a copy of the store need their author.
            write plan_deployment(deployment: &Deployment) -> DeploymentPlan
                = plan_deployment(Deployment(deployment));

            /// Replaces a service's specification. With `rollback` the previous one is restored and
            /// `spec` is ignored.
            write update_service(
                id: &ServiceId, version: Version, spec: &ServiceSpec, rollback: bool
            ) -> Service
                = update_service(UpdateServiceRequest { id, version, spec, rollback });

            /// Removes a service and its tasks.
            write remove_service(reference: &str) -> ()
                = remove_service(Reference { text: reference });

            /// Starts the tasks of a service that sleeps.
            write wake_service(reference: &str) -> ()
                = wake_service(Reference { text: reference });

            /// Has the leader rebalance these services, or all if none is named, and returns the
            /// expected moves. With `dry_run` nothing moves.
            write rebalance_services(references: &[String], dry_run: bool) -> RebalancePlan
                = rebalance_services(RebalanceRequest { services: references, dry_run });

            /// Gets all tasks, or those of a service or a node.
            list tasks(scope: TaskScope) -> Vec<Task>
                = list_tasks(ListTasksRequest(scope)) in ListTasksStream;

            /// Gets a task.
            read task(reference: &str) -> Task
                = get_task(Reference { text: reference });

            // Releases.

            /// Makes the changes of a deployment, if its plan has this token. The reply has only a
            /// refusal.
            write apply_deployment(deployment: &Deployment, token: &str) -> DeploymentPlan
                = apply_deployment(ApplyDeploymentRequest { deployment, token }) within 600;

            /// Gets the releases of a stack, the newest first.
            list stack_history(stack: &str) -> Vec<ReleaseRow>
                = list_stack_releases(Reference { text: stack }) in ListStackReleasesStream;

            /// Gets the releases that have changed a service, the newest first.
            list service_history(reference: &str) -> Vec<ReleaseRow>
                = list_service_releases(Reference { text: reference }) in ListServiceReleasesStream;

            /// Gets the specification with which a service would return to a release.
            read restored_spec(id: &ServiceId, number: u64) -> ServiceSpec
                = get_restored_spec(RestoredSpecRequest { id, number });

            /// Begins a release, which the author's next changes of the stack join.
            write open_release(stack: &str) -> OpenedRelease
                = open_release(Reference { text: stack });

            /// Ends the author's release. One without a change is deleted.
            write close_release(stack: &str, number: u64, is_complete: bool) -> ()
                = close_release(CloseReleaseRequest { stack, number, is_complete });

            /// Returns a stack to an earlier release, and returns the plan of that.
            write roll_back_stack(rollback: &StackRollback) -> DeploymentPlan
                = roll_back_stack(StackRollback(rollback)) within 600;

            // Networks and bans.

            /// Gets all networks of the cluster.
            list networks() -> Vec<Network>
                = list_networks(Empty {}) in ListNetworksStream;

            /// Gets a network.
            read network(reference: &str) -> Network
                = get_network(Reference { text: reference });

            /// Creates a network.
            write create_network(spec: &NetworkSpec) -> Network
                = create_network(CreateNetworkRequest { spec });

            /// Removes a network that nothing uses.
            write remove_network(reference: &str) -> ()
                = remove_network(Reference { text: reference });

            /// Has the leader return an allocation to its plugin, unless a network has it.
            write release_leftover(leftover: &Leftover) -> ()
                = release_leftover(PluginLeftover(leftover));

            /// Gets the swarm's bans.
            list bans() -> Vec<BanShard>
                = list_bans(Empty {}) in ListBansStream;

            /// Adds or removes bans of the swarm. A long list takes many commits.
            write change_bans(change: &BanChange) -> BanOutcome
                = change_bans(BanChange(change)) within 60;

            // Secrets and configs. No reply has the content of a secret.

            /// Gets all secrets or all configs.
            list files(kind: FileKind) -> Vec<StoredFile>
                = list_files(ListFilesRequest { kind }) in ListFilesStream;

            /// Gets a secret or config.
            read file(kind: FileKind, reference: &str) -> StoredFile
                = get_file(FileQuery { kind, reference });

            /// Creates a secret or config.
            write create_file(kind: FileKind, spec: &FileSpec) -> StoredFile
                = create_file(CreateFileRequest { kind, spec });

            /// Replaces the labels of a secret or config. Unless `keep_content` is set, a stack can
            /// also replace the content of its own.
            write update_file(
                kind: FileKind, id: &FileId, version: Version, spec: &FileSpec, keep_content: bool
            ) -> StoredFile
                = update_file(UpdateFileRequest { kind, id, version, spec, keep_content });

            /// Replaces the content of a secret or config by the data of `content`, and updates the
            /// services that use it.
            write rotate_file(kind: FileKind, reference: &str, content: &FileSpec) -> Rotation
                = rotate_file(RotateFileRequest { kind, reference, content });

            /// Removes a secret or config that no service uses.
            write remove_file(kind: FileKind, reference: &str) -> ()
                = remove_file(FileQuery { kind, reference });

            // Volumes and off-site backups.

            /// Gets the homes of volumes.
            list volumes() -> Vec<Volume>
                = list_volumes(Empty {}) in ListVolumesStream;

            /// Moves or adopts a volume, or cancels its move.
            write change_volume(name: &str, change: &VolumeChange) -> Volume
                = change_volume(ChangeVolumeRequest { name, change });

            /// Gets the state of the off-site backups and of the restores.
            read backup_report() -> BackupReport
                = get_backup_report(Empty {});

            /// Requests a run or a restore, or a step of a recovery.
            write change_backups(change: &BackupChange) -> BackupChanged
                = change_backups(BackupChange(change));

            /// Lists the snapshots of a volume in the off-site store. The agent that reads a silent
            /// store gives up after a minute.
            read snapshots(volume: &str) -> BackupOutcome
                = list_snapshots(ListJob { volume }) within 120;

            // Users.

            /// Gets all users.
            list users() -> Vec<User>
                = list_users(Empty {}) in ListUsersStream;

            /// Creates a user, and returns a certificate for the key of the request.
            write create_user(spec: &UserSpec, csr_pem: &str) -> ApiCertificate
                = create_user(CreateUserRequest { spec, csr_pem });

            /// Lets a user expire after `lifetime` from now. Its certificate stays.
            write renew_user(name: &str, lifetime: Duration) -> ()
                = renew_user(RenewUserRequest { name, lifetime_ns: lifetime });

            /// Grants or revokes a user's right to change services that have root on their host.
            write update_user(name: &str, allows_host_root: bool) -> ()
                = update_user(UpdateUserRequest { name, allows_host_root });

            /// Fails unless a secret has the data of `content`, and counts that against the user.
            write compare_secret(user: &str, id: &FileId, content: &FileSpec) -> ()
                = compare_secret(CompareSecretRequest { user, id, content });

            /// Removes a user.
            write remove_user(name: &str) -> ()
                = remove_user(Reference { text: name });

            /// Gets what the holder of a certificate may do now, by the leader's state.
            read grant(name: &str, fingerprint: &str) -> Grant
                = get_grant(GrantRequest { name, fingerprint });

            /// Gets a certificate for a manager's TLS port.
            read server_certificate(csr_pem: &str) -> ApiCertificate
                = get_server_certificate(ServerCertificateRequest { csr_pem });
        }
    };
}
