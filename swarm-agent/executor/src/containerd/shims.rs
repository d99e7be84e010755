//! Shims that serve nothing. When an agent ends while containerd starts a shim for it, containerd gives up and forgets the shim, which would run for ever.

use std::fs;
use std::path::Path;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Ends the shims of a namespace of the containerd at `socket` that have neither a task nor a process.
pub(super) fn end_idle(socket: &Path, namespace: &str, has_task: impl Fn(&str) -> bool) {
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Ok(pid) = process.file_name().to_string_lossy().parse() else {
            continue;
        };
        let command = fs::read_to_string(process.path().join("cmdline")).unwrap_or_default();
        let option = |name| command.split('\0').skip_while(|word| *word != name).nth(1);
        if command
            .split('\0')
            .next()
            .is_some_and(|program| program.contains("containerd-shim"))
            && option("-namespace") == Some(namespace)
            && option("-address").map(Path::new) == Some(socket)
            && let Some(container) = option("-id").filter(|id| !has_task(id))
            // containerd removes the folder when it has given up. Before that it would take the end for the container's.
            && fs::read_link(process.path().join("cwd")).is_ok_and(|folder| !folder.exists())
            && is_childless(&process.path())
        {
            let ended = kill(Pid::from_raw(pid), Signal::SIGKILL);
            tracing::info!(
                container,
                pid,
                ?ended,
                "ending a shim that containerd has forgotten"
            );
        }
    }
}

/// Whether no process has the one with this folder in `/proc` as its parent.
fn is_childless(process: &Path) -> bool {
    let line = format!(
        "\nPPid:\t{}\n",
        process.file_name().unwrap_or_default().display()
    );
    let mut others = fs::read_dir("/proc").into_iter().flatten().flatten();
    !others.any(|other| {
        fs::read_to_string(other.path().join("status")).is_ok_and(|status| status.contains(&line))
    })
}
