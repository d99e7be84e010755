//! Why this host's manager does not serve, for `docker info` and for refusals.

use std::{fs::File, io::Read as _, os::unix::fs::OpenOptionsExt as _};

use swarm_proto::{
    MANAGER_FAILURE_FILE,
    client::{ManagerState, Phase},
};

use crate::config::Options;

const MAX_REASON_BYTES: u64 = 4096;

/// The reason that the last manager process has left behind, if it ended with an error.
pub(crate) fn of_ended(options: &Options) -> Option<String> {
    let path = options.manager_run_dir().join(MANAGER_FAILURE_FILE);
    // The directory belongs to the manager's user, who must not make root read another file.
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let file = File::options().read(true).custom_flags(flags).open(path);
    let mut reason = Vec::new();
    let mut limited = file.ok()?.take(MAX_REASON_BYTES);
    limited.read_to_end(&mut reason).ok()?;
    (!reason.is_empty()).then(|| String::from_utf8_lossy(&reason).into_owned())
}

/// The error of a manager that replies; empty if there is none. Only the agent knows that a
/// manager with an empty state directory should have a state.
pub(crate) fn of_running(options: &Options, manager: ManagerState) -> String {
    let database = options.manager_state_dir().join("raft.redb");
    match manager.error {
        Some(error) => error,
        None if manager.phase == Phase::Idle && !database.exists() => format!(
            "{} is missing: this manager has no state, and joins again if other managers are \
             alive. If none is, copy its directory to a safe place, \
             run `swarm-manager swarm leave --force`, then `swarm-manager \
             restore` with a backup",
            database.display()
        ),
        None => String::new(),
    }
}
