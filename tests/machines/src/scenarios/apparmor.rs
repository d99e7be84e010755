//! The AppArmor profile while the kernel enforces it. Each action is also tried without the
//! profile, which shows that nothing else refuses it.

use crate::{images::SCRIPTS, machine::Machine, run::Run};

/// What is tried, the flags that leave it to the profile, the command, and its confined result.
const ACTIONS: [(&str, &str, &str, &str); 6] = [
    (
        "an AF_ALG socket",
        "--security-opt seccomp=unconfined",
        r#"/usr/bin/perl -e "socket(S, 38, 5, 0) or die""#,
        "refused",
    ),
    (
        "an AF_INET socket",
        "",
        r#"/usr/bin/perl -e "socket(S, 2, 1, 0) or die""#,
        "done",
    ),
    (
        "a signal to the host",
        "--pid host",
        "kill -CONT 1",
        "refused",
    ),
    ("a signal to a child", "", "sleep 100 & kill $!", "done"),
    (
        "a mount",
        "--cap-add SYS_ADMIN",
        "busybox mount -t tmpfs none /tmp",
        "refused",
    ),
    (
        "a write to /proc/self",
        "",
        "echo 1 >/proc/self/oom_score_adj",
        "done",
    ),
];

pub(super) fn check(run: &Run, machine: &Machine) {
    for (name, flags, command, confined) in ACTIONS {
        let script = |profile| {
            format!(
                "swarm-manager run --rm --network none -v /usr:/usr:ro {flags} {profile} {SCRIPTS} \
                 sh -c '({command}) 2>/dev/null && echo done || echo refused'"
            )
        };
        run.report
            .check(&format!("AppArmor: {name} is {confined}"), || {
                machine.prints(&script("--security-opt apparmor=unconfined"), "done")?;
                machine.prints(&script(""), confined)
            });
    }
}
