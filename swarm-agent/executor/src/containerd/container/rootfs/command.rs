//! The runtime's check of a command, for processes that start through the launcher of
//! [`secret_env`]. The runtime sees only that launcher, so a missing command would merely exit.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use nix::fcntl::OFlag;
use oci_spec::runtime::Process;

use super::Root;
use crate::oci::secret_env;

/// runc's error for the command of `process`, in the container whose first process is `pid`. In
/// doubt there is none, and the launcher prints its own.
pub(crate) fn fault(pid: u32, process: &Process) -> Option<String> {
    let (names, command) = secret_env::split(process.args().as_deref()?)?;
    let (command, root) = (command.first()?, format!("/proc/{pid}/root"));
    let root = Root::open(Path::new(&root)).ok()?;
    // The process of a sandbox such as gVisor has another root.
    root.find(secret_env::FILE, OFlag::O_PATH).ok()??;
    let fault_of = |path: &Path| {
        let path = process.cwd().join(path);
        let Some(found) = root.find(path.to_str()?, OFlag::O_PATH).ok()? else {
            return Some(format!("stat {command}: no such file or directory"));
        };
        let found = File::from(found).metadata().ok()?;
        if found.is_dir() {
            return Some("is a directory".to_owned());
        }
        (found.mode() & 0o111 == 0).then(|| "permission denied".to_owned())
    };
    let fault = if command.contains('/') {
        fault_of(Path::new(command))?
    } else {
        let mut env = process.env().iter().flatten();
        let path = env.find_map(|entry| entry.strip_prefix("PATH="));
        let path = path.filter(|_| names.iter().all(|name| name != "PATH="))?;
        let mut places = path.split(':').map(|it| Path::new(it).join(command));
        let is_missing = places.all(|place| fault_of(&place).is_some());
        is_missing.then(|| "executable file not found in $PATH".to_owned())?
    };
    Some(format!(
        "unable to start container process: exec: {command:?}: {fault}"
    ))
}
