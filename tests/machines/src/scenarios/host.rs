//! The agent's integration with the operating system: users, sockets, confinement of tasks,
//! cgroups, networkd, journal, and a restart that touches nothing.

use anyhow::ensure;

use super::cgroups::{self, STATS};
use crate::{
    load::Load,
    machine::Machine,
    report::{Aborted, note},
    run::Run,
    swarm::{MANUAL_TASKS, Swarm},
};

const SOCKET: &str = "/run/swarm/swarm.sock";
const READ_ONLY: &str = "/run/swarm/read-only/swarm.sock";
/// Sets `$task` to the first process of the service `probe`.
const TASK: &str = "task=$(pgrep -oxf '/bin/sh /bin/probe')";
/// Sets `$manager` to the manager's process. Commands of the same binary are younger.
const MANAGER: &str = "manager=$(pgrep -ox swarm-manager)";

pub(super) fn run(run: &Run, swarm: &Swarm) -> Result<(), Aborted> {
    check_host(run, swarm);
    run.report
        .check("the memory of maps and log processes is read", || {
            swarm.both(memory).map(|both| note(&both.join("\n")))
        });
    run.report
        .check("a member of the group swarm needs no root", || {
            operator(swarm)
        });
    cgroups::check(run, &swarm.manager);
    run.report
        .step("a task starts with a memory limit and the sockets", || {
            let flags = format!(
                "--name probe --constraint node.role==manager --limit-memory 64M \
             --mount type=bind,source={SOCKET},target=/run/api.sock \
             --mount type=bind,source={READ_ONLY},target=/run/read-only.sock \
             --mount type=bind,source=/usr,target=/usr,readonly \
             --mount type=bind,source=/var/tmp,target=/out"
            );
            swarm.create_service(&flags, "/bin/probe")?;
            swarm.until_tasks(run, MANUAL_TASKS + 1)
        })?;
    check_task(run, swarm);
    super::apparmor::check(run, &swarm.manager);
    restart(run, swarm)?;
    run.report
        .check("without an agent, the read-only socket says so", || {
            let script = format!("systemctl stop swarm-agent; {}", read_only_status("/_ping"));
            let replied = swarm.manager.prints(&script, "503");
            swarm.manager.sh("systemctl start swarm-agent")?;
            swarm.until_converged(run, MANUAL_TASKS + 1)?;
            replied
        });
    run.report
        .check("the manager's death is a warning in the journal", || {
            let since = swarm
                .manager
                .sh(&format!("{MANAGER}; date +%s; kill -KILL $manager"))?;
            let journal = format!("journalctl -q -u swarm-agent --since @{since}");
            let warning = format!("{journal} -p warning..warning | grep manager");
            run.until("the warning", || swarm.manager.sh(&warning))?;
            swarm.until_converged(run, MANUAL_TASKS + 1)
        });
    Ok(())
}

/// The manager's user, also after an upgrade.
pub(super) fn check_manager(run: &Run, swarm: &Swarm) {
    let check = |name, script: &str, expected| {
        let script = format!("{MANAGER}; {script}");
        run.report
            .check(name, || swarm.manager.prints(&script, expected));
    };
    check(
        "the manager has its own user",
        "ps -o user:32= $manager",
        "swarm-manager",
    );
    check(
        "the manager gains no privileges",
        "awk '/^NoNewPrivs/ {print $2}' /proc/$manager/status",
        "1",
    );
    check(
        "the manager's user owns its state",
        "find /var/lib/swarm/manager -printf '%u\\n' | sort -u",
        "swarm-manager",
    );
}

fn check_host(run: &Run, swarm: &Swarm) {
    let check = |name, script: &str, expected| {
        run.report
            .check(name, || swarm.both_print(script, expected));
    };
    check(
        "the socket belongs to the group swarm",
        &format!("stat -c '%U:%G %a' {SOCKET}"),
        "root:swarm 660",
    );
    check(
        "only that group reaches the read-only socket, which has no tokens",
        &format!(
            "stat -c '%U:%G %a' $(dirname {READ_ONLY}); stat -c %a {READ_ONLY}; {}; {}",
            read_only_status("/containers/json"),
            read_only_status("/swarm"),
        ),
        "root:swarm 750\n666\n200\n403",
    );
    check(
        "the command docker is ours, and reaches the agent",
        "command -v docker; docker info --format '{{.Swarm.LocalNodeState}}'",
        "/usr/bin/docker\nactive",
    );
    check(
        "the OOM killer spares the agent",
        "cat /proc/$(systemctl show --value -p MainPID swarm-agent)/oom_score_adj",
        "-500",
    );
    check(
        "networkd leaves our interfaces alone, despite a catch-all file",
        "networkctl list --no-legend | awk '$2 ~ /^sw/ {print $NF}' | sort -u",
        "unmanaged",
    );
    check(
        "no unit of ours or of networkd has failed",
        "systemctl list-units --failed --no-legend 'swarm*' 'systemd-networkd*'",
        "",
    );
    check_manager(run, swarm);
}

/// A command that prints the HTTP status of a request on the read-only socket.
fn read_only_status(path: &str) -> String {
    let curl = r"curl -sS -o /dev/null -w '%{http_code}\n'";
    format!("{curl} --unix-socket {READ_ONLY} http://api{path}")
}

/// Figures, without an assertion.
fn memory(machine: &Machine) -> anyhow::Result<String> {
    // A map's second line has its size. Two maps are networkd's.
    const MAPS: &str = r"bpftool map show | sed -E '/name (cgroup_map|written_sysctls) /,+1d' |
        grep -o 'memlock [0-9]*' | awk '{sum += $2} END {if (!NR) exit 1; print int(sum / 1024)}'";
    // The brackets keep the pattern from matching this script.
    const LOGS: &str = r"for pid in $(pgrep -f 'log-shi[m]'); do
        awk '/^Pss:/ {print $2}' /proc/$pid/smaps_rollup; done | sort -n | xargs | grep .";
    let maps = machine.sh(MAPS)?.parse::<f64>()? / 1024.0;
    Ok(format!(
        "{}: the BPF maps lock {maps:.1} MiB (target: 32); the log processes have {} KiB of PSS",
        machine.name,
        machine.sh(LOGS)?
    ))
}

fn operator(swarm: &Swarm) -> anyhow::Result<()> {
    const AS_OPERATOR: &str =
        "cd /; setpriv --reuid deploy --regid deploy --init-groups --reset-env";
    let nodes = format!("{AS_OPERATOR} swarm-manager node ls --format '{{{{.Hostname}}}}' | sort");
    swarm
        .manager
        .sh("useradd --create-home --user-group deploy")?;
    let refusal = swarm.manager.sh(&format!("exec 2>&1; {nodes}"))?;
    ensure!(
        refusal.to_lowercase().contains("permission denied"),
        "outside the group: {refusal}"
    );
    swarm.follow("group")?;
    let expected = format!("{}\n{}", swarm.manager.name, swarm.worker.name);
    swarm.manager.prints(&nodes, &expected)
}

fn check_task(run: &Run, swarm: &Swarm) {
    let check = |name, script: &str, expected| {
        let script = format!("{TASK}; {script}");
        run.report
            .check(name, || swarm.manager.prints(&script, expected));
    };
    check(
        "a task sees its own cgroup at the root",
        "nsenter -t $task -m -C -p /bin/cat /proc/1/cgroup /sys/fs/cgroup/memory.max",
        "0::/\n67108864",
    );
    check(
        "a task has our AppArmor profile",
        "cat /proc/$task/attr/current",
        "swarm-default (enforce)",
    );
    check(
        "a task has no OOM protection",
        "cat /proc/$task/oom_score_adj",
        "0",
    );
    check(
        "stats reads a task's cgroup",
        &format!("{STATS} $(docker ps --quiet --filter name=probe)"),
        "USED / 64MiB 2",
    );
    run.report
        .check("a task reaches the API", || task_calls_api(run, swarm));
}

fn task_calls_api(run: &Run, swarm: &Swarm) -> anyhow::Result<()> {
    swarm
        .manager
        .sh(&format!("{TASK}; rm -f /var/tmp/ping; kill -USR1 $task"))?;
    let reply = run.until("the task's request", || {
        swarm.manager.sh("grep . /var/tmp/ping")
    })?;
    ensure!(reply == "OKOK", "{reply}");
    Ok(())
}

fn restart(run: &Run, swarm: &Swarm) -> Result<(), Aborted> {
    let report = &run.report;
    // The brackets keep the pattern from matching this script.
    let (inode, manager) = (
        format!("stat -c %i {SOCKET} {READ_ONLY}"),
        format!("{MANAGER}; echo $manager; pgrep -f 'keep-socke[t]'"),
    );
    let load = Load::start(run, &swarm.worker);
    let before = report.step("systemctl restart swarm-agent", || {
        let before = (
            swarm.processes()?,
            swarm.manager.sh(&inode)?,
            swarm.manager.sh(&manager)?,
        );
        swarm.both(|machine| machine.sh("systemctl restart swarm-agent; swarm-manager info"))?;
        swarm.until_converged(run, MANUAL_TASKS + 1)?;
        Ok(before)
    })?;
    load.check(run);
    report.check("no task was touched", || swarm.has_processes(&before.0));
    report.check("the sockets are the same files", || {
        swarm.manager.prints(&inode, &before.1)
    });
    report.check(
        "the manager and the read-only socket's keeper went on",
        || swarm.manager.prints(&manager, &before.2),
    );
    report.check("the task still reaches the API", || {
        task_calls_api(run, swarm)
    });
    Ok(())
}
