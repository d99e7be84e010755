//! A standalone container in a slice of systemd, on cgroup v2. Part of the scenario `host`.

use crate::{images::SCRIPTS, machine::Machine, run::Run};

/// Sets `$id`, `$pid` and `$cgroup` to those of the container `box`.
const BOX: &str = "set -- $(docker inspect --format '{{.Id}} {{.State.Pid}}' box); id=$1 pid=$2
    cgroup=/sys/fs/cgroup/test.slice/test-box.slice/swarm-$id.scope";

/// `stats` of the container that is named after it, with `USED` for any memory in use.
pub(super) const STATS: &str = "stats() {
    docker stats --no-stream --format '{{.MemUsage}} {{.PIDs}}' $1 |
        sed -E 's/^[1-9][0-9.]*[KM]iB/USED/'
}; stats";

/// Starts the container `box`, in a slice with a limit of its own.
pub(super) fn start_box(machine: &Machine) -> anyhow::Result<()> {
    let script = format!(
        "systemctl set-property --runtime test-box.slice TasksMax=77
        docker run --detach --name box --cgroup-parent test-box.slice --memory 32m \
            --stop-timeout 0 {SCRIPTS} /bin/sleep 100000"
    );
    machine.sh(&script).map(drop)
}

pub(super) fn check(run: &Run, machine: &Machine) {
    let report = &run.report;
    let started = report.step("a container starts in a slice", || start_box(machine));
    if started.is_ok() {
        check_scope(run, machine);
        report.check(
            "an OOM kill is reported, and systemd spares the rest",
            || {
                machine.sh("docker exec box busybox tail /dev/zero || true")?;
                let state = "docker inspect --format '{{.State.OOMKilled}} {{.State.Running}}' box";
                run.until("the OOM kill", || machine.prints(state, "true true"))
            },
        );
    }
    report.check("the scope goes with its container", || {
        machine.sh("docker rm --force box")?;
        let scopes = "systemctl list-units --all --no-legend 'swarm-*.scope'";
        run.until("the scope to go", || machine.prints(scopes, ""))
    });
}

fn check_scope(run: &Run, machine: &Machine) {
    let check = |name, script: &str, expected| {
        let script = format!("{BOX}\n{script}");
        run.report.check(name, || machine.prints(&script, expected));
    };
    check(
        "it is a scope of systemd, under its own limit and the slice's",
        r#"docker info --format '{{.CgroupDriver}} {{.CgroupVersion}}'
        sed "s/$id/ID/" /proc/$pid/cgroup; systemctl is-active swarm-$id.scope
        cat $cgroup/memory.max $cgroup/../pids.max"#,
        "systemd 2\n0::/test.slice/test-box.slice/swarm-ID.scope\nactive\n33554432\n77",
    );
    check(
        "a new limit outlasts a reload of systemd and a restart of the container",
        "docker update --memory 48m box >/dev/null; systemctl daemon-reload; cat $cgroup/memory.max
        docker restart box >/dev/null; cat $cgroup/memory.max",
        "50331648\n50331648",
    );
    check(
        "stats, top, pause and exec find the scope",
        &format!(
            r#"{STATS} box
            curl -sS --unix-socket /var/run/docker.sock 'http://api/containers/box/stats?stream=0' |
                grep -c '"total_usage":[1-9]'
            docker top box | grep -c 'sleep 100000'
            docker pause box >/dev/null; cat $cgroup/cgroup.freeze; docker unpause box >/dev/null
            docker exec box cat /proc/self/cgroup"#
        ),
        "USED / 48MiB 1\n1\n1\n1\n0::/",
    );
}
