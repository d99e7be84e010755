//! Removal by the commands of the manual: the package first, which keeps the volumes, then the
//! rest.

use super::cgroups;
use crate::{report::Aborted, run::Run, swarm::Swarm};

/// Counts the databases in volumes.
const DATABASES: &str = "find /var/lib/swarm/containers/volumes -name pg_control | wc -l";

/// What must be gone with the package, and a script that lists what is left of it.
const GONE: [(&str, &str); 8] = [
    (
        "process",
        "ps -eo comm= | awk '/^(swarm-|containerd-shim)/'",
    ),
    (
        "active unit",
        "systemctl list-units --no-legend --state=active 'swarm*'",
    ),
    ("binary", "find /usr/bin /usr/local/bin -name 'swarm-*'"),
    ("command docker", "find /usr/bin -name 'docker*'"),
    (
        "path to the API",
        "find /run -maxdepth 3 -name docker.sock -o -path '*/read-only/swarm.sock'",
    ),
    ("interface", "ip -brief link | awk '/^sw/'"),
    (
        "pinned eBPF object",
        "find /sys/fs/bpf -type f -path '*swarm*'",
    ),
    (
        "mount",
        "findmnt --list --noheadings -o TARGET | awk '/swarm/'",
    ),
];

pub(super) fn run(run: &Run, swarm: &Swarm) -> Result<(), Aborted> {
    let report = &run.report;
    report.check("a standalone container runs in a slice", || {
        cgroups::start_box(&swarm.manager)
    });
    report.step("swarm leave, and apt remove", || {
        swarm.both_follow("remove")
    })?;
    for (what, script) in GONE {
        report.check(&format!("no {what} of ours is left"), || {
            swarm.both_print(script, "")
        });
    }
    report.check("the database's volume is kept", || {
        swarm.worker.prints(DATABASES, "1")
    });
    report.step("apt purge", || swarm.both_follow("purge"))?;
    report.check("the database's volume is still kept", || {
        swarm.worker.prints(DATABASES, "1")
    });
    report.check("the manual's commands remove everything else", || {
        swarm.both_follow("erase")?;
        let left = "find /etc /usr/lib/systemd /usr/libexec -name '*swarm*'
            find /run /var/lib -maxdepth 1 -name '*swarm*'
            ctr namespaces ls -q | awk '/swarm/'
            awk '/^swarm/' /etc/passwd /etc/group";
        swarm.both_print(left, "")
    });
    Ok(())
}
