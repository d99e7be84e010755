//! Backup and restore: two calls that Docker's API does not have.

/// `POST`: the response is a backup, sealed with the key in [`KEY_HEADER`].
pub const BACKUP_PATH: &str = "/swarm/backup";
/// `POST` of a backup, with its key in [`KEY_HEADER`]: makes a swarm from it. The response is the
/// new node's identifier. The parameters below mean what the fields of `/swarm/init` mean.
pub const RESTORE_PATH: &str = "/swarm/restore";

/// The header with the backup's key, `SWMKEY-1-...`.
pub const KEY_HEADER: &str = "x-swarm-backup-key";

/// Parameter of a restore: where the manager listens.
pub const LISTEN_ADDR: &str = "listenAddr";
/// Parameter of a restore: where other nodes reach the manager.
pub const ADVERTISE_ADDR: &str = "advertiseAddr";
/// Parameter of a restore: the address of the data path.
pub const DATA_PATH_ADDR: &str = "dataPathAddr";
/// Parameter of a restore: the availability of the new node.
pub const AVAILABILITY: &str = "availability";
