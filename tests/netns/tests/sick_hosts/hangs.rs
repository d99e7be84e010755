//! Calls that get no reply: from containerd, from a shim, and from a mounted file system.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{Read as _, Write as _},
    os::fd::AsRawFd as _,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::ensure;
use nix::{
    libc::ENOSYS,
    mount::{MntFlags, MsFlags, mount, umount2},
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{
    lab::{Lab, Plan},
    processes, wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};

use super::Site;

/// Less than the deadline of any call.
const PROMPTLY: Duration = Duration::from_secs(15);

/// Gives `web` a health check of which one failure would replace a task. Returns the two tasks.
fn check_health(site: &Site) -> Vec<Task> {
    let check = "--health-cmd=true --health-interval=2s --health-timeout=10s --health-retries=1";
    site.swarm
        .run(&format!("service update --quiet {check} web"))
        .unwrap();
    site.swarm.until_tasks(2).unwrap()
}

/// Waits until exactly these tasks get the requests.
fn until_served_by(site: &Site, tasks: &[Task]) {
    let expected: BTreeSet<_> = tasks
        .iter()
        .map(|it| it.container[..12].to_owned())
        .collect();
    wait::until("the tasks that serve", CONVERGE_TIMEOUT, || {
        let mut found = BTreeSet::new();
        for _ in 0..20 {
            found.insert(site.swarm.page_from_outside(1).unwrap().hostname);
        }
        ensure!(found == expected, "{found:?} instead of {expected:?}");
        Ok(())
    })
    .unwrap();
}

fn signal_shim(task: &Task, signal: Signal) {
    let table = processes::table().unwrap();
    let mut shims = table.iter().filter(|it| it.name == "containerd-shim");
    let shim = shims
        .find(|it| it.arguments.contains(&task.container))
        .unwrap();
    kill(Pid::from_raw(shim.pid), signal).unwrap();
}

fn until_listed(site: &Site, service: &str, text: &str) {
    wait::until(text, CONVERGE_TIMEOUT, || {
        let listed = site
            .swarm
            .run(&format!("service ps --no-trunc {service}"))?;
        ensure!(listed.contains(text), listed);
        Ok(())
    })
    .unwrap();
}

/// Creates a service whose task must run on the manager, and does not wait for it.
fn create_on_manager(site: &Site, flags: &str) {
    let image = site.swarm.lab.web_image();
    let common = "--detach --restart-delay=1s --constraint=node.hostname==host1";
    site.swarm
        .run(&format!("service create {common} {flags} {image}"))
        .unwrap();
}

#[test]
fn a_hung_containerd_is_named_restarts_nothing_and_lets_commands_reply() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    lab.host_mut(1).start_own_containerd().unwrap();
    let site = Site::on(Swarm::on(lab).unwrap());
    let (tasks, host) = (check_health(&site), site.swarm.manager());
    let containerd = site.swarm.lab.containerd_of(host);
    containerd.set_hung(true).unwrap();
    for (command, expected) in [
        ("info", "Swarm: active"),
        ("node ls", "host2"),
        ("status", "nodes"),
        ("network ls", "ingress"),
        ("network inspect app", "overlay"),
    ] {
        let began = Instant::now();
        let output = host
            .swarm_command()
            .args(command.split(' '))
            .output()
            .unwrap();
        assert!(
            began.elapsed() < PROMPTLY,
            "{command}: {:?}",
            began.elapsed()
        );
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(expected),
            "{output:?}"
        );
    }
    create_on_manager(&site, "--name=late --network=app");
    let refusal = format!("{:#}", host.swarm(&["ps"]).unwrap_err());
    assert!(
        refusal.contains("timed out waiting for containerd"),
        "{refusal}"
    );
    site.diagnose(1, "node-sick", &["host1", "containerd"]);
    site.diagnose(1, "health-unknown", &["web", "containerd"]);
    until_served_by(&site, &tasks[1..]);
    until_listed(&site, "late", "timed out waiting for containerd");
    // A crash loop would outlast the fault.
    site.swarm.run("service rm late").unwrap();
    containerd.set_hung(false).unwrap();
    site.until_healed();
    until_served_by(&site, &tasks);
    assert_eq!(site.swarm.until_tasks(2).unwrap(), tasks);
    site.swarm.start("after", 1, "").unwrap();
}

#[test]
fn a_task_whose_shim_hangs_is_named_and_serves_only_while_no_other_is_healthy() {
    let mut site = Site::on(Swarm::up(2).unwrap());
    let tasks = check_health(&site);
    signal_shim(&tasks[1], Signal::SIGSTOP);
    site.diagnose(1, "health-unknown", &["web", "shim does not reply"]);
    until_served_by(&site, &tasks[..1]);
    let host = site.swarm.lab.host_mut(2);
    host.kill_agent().unwrap();
    host.spawn_agent().unwrap();
    signal_shim(&tasks[0], Signal::SIGSTOP);
    site.diagnose(1, "health-unknown", &["2 tasks"]);
    until_served_by(&site, &tasks);
    for task in &tasks {
        signal_shim(task, Signal::SIGCONT);
    }
    site.until_healed();
    assert_eq!(site.swarm.tasks().unwrap(), tasks);
}

#[test]
fn a_task_whose_shim_hangs_gets_its_stop_signal_and_is_replaced() {
    let swarm = Swarm::up(1).unwrap();
    let (image, data) = (swarm.lab.web_image(), swarm.lab.directory().join("data"));
    fs::create_dir(&data).unwrap();
    let script = "trap 'touch /data/flushed; exit' TERM; /bin/start & wait";
    fs::write(data.join("run"), script).unwrap();
    let bind = format!("--mount=type=bind,src={},dst=/data", data.display());
    let task = swarm
        .start(
            "db",
            1,
            &format!("--stop-grace-period=3s {bind} {image} sh /data/run"),
        )
        .unwrap();
    signal_shim(&task, Signal::SIGSTOP);
    swarm.run("service update --detach --force db").unwrap();
    wait::until("the next task", 3 * CONVERGE_TIMEOUT, || {
        ensure!(
            swarm.tasks()?.iter().any(|it| *it != task),
            swarm.run("service ps --no-trunc db")?
        );
        Ok(())
    })
    .unwrap();
    assert!(data.join("flushed").exists());
}

/// A FUSE file system that reads each lookup and never replies to it, as sshfs does without its
/// server. No signal ends the process that waits.
struct HungMount(PathBuf);

impl HungMount {
    fn at(point: PathBuf) -> Self {
        // Requests of linux/fuse.h.
        const LOOKUP: u32 = 1;
        const INIT: u32 = 26;
        const INTERRUPT: u32 = 36;
        let mut device = File::options()
            .read(true)
            .write(true)
            .open("/dev/fuse")
            .unwrap();
        let options = format!(
            "fd={},rootmode=40000,user_id=0,group_id=0,allow_other",
            device.as_raw_fd()
        );
        mount(
            Some("fuse"),
            &point,
            Some("fuse"),
            MsFlags::empty(),
            Some(options.as_str()),
        )
        .unwrap();
        thread::spawn(move || {
            let mut request = vec![0; 1 << 16];
            while device.read(&mut request).is_ok_and(|size| size >= 16) {
                let (errno, body) = match u32::from_ne_bytes(request[4..8].try_into().unwrap()) {
                    LOOKUP | INTERRUPT => continue,
                    // The version 7.31, no flags, and writes of one page.
                    INIT => (0, [7_u32, 31, 0, 0, 0, 4096].map(u32::to_ne_bytes).concat()),
                    _ => (ENOSYS, Vec::new()),
                };
                let length = u32::try_from(16 + body.len()).unwrap().to_ne_bytes();
                let reply = [&length[..], &(-errno).to_ne_bytes(), &request[8..16], &body];
                drop(device.write_all(&reply.concat()));
            }
        });
        Self(point)
    }
}

impl Drop for HungMount {
    fn drop(&mut self) {
        // It also fails the requests that wait.
        let _gone = umount2(&self.0, MntFlags::MNT_FORCE | MntFlags::MNT_DETACH);
    }
}

#[test]
fn a_hung_bind_source_is_named_and_does_not_keep_the_agent_from_exiting() {
    let mut site = Site::on(Swarm::up(1).unwrap());
    let share = site.swarm.lab.directory().join("share");
    let source = share.join("data").display().to_string();
    fs::create_dir_all(&source).unwrap();
    let hung = HungMount::at(share);
    create_on_manager(
        &site,
        &format!("--name=files --mount=type=bind,src={source},dst=/data"),
    );
    site.swarm.start("other", 1, "").unwrap();
    let names_step = |tasks: String| tasks.contains("its mounts since");
    wait::until_true("the task to name its step", CONVERGE_TIMEOUT, || {
        site.swarm
            .run("service ps --no-trunc files")
            .is_ok_and(names_step)
    })
    .unwrap();
    site.diagnose(
        1,
        "missing-replicas",
        &["files", &source, "has not responded"],
    );
    let host = site.swarm.lab.host_mut(1);
    thread::scope(|scope| {
        let ending = scope.spawn(|| host.end_agent().unwrap());
        let ended = wait::until_true("the agent's exit", PROMPTLY, || ending.is_finished());
        drop(hung);
        ended.unwrap();
    });
    host.spawn_agent().unwrap();
    site.swarm.until_tasks(4).unwrap();
    site.until_healed();
}

#[test]
fn a_task_without_a_health_check_that_accepts_no_connections_is_named() {
    let site = Site::on(Swarm::up(1).unwrap());
    let words = format!(
        "--publish=8090:80 {} nc -ll -p 80 -e cat",
        site.swarm.lab.web_image()
    );
    let db = site.swarm.start("db", 1, &words).unwrap();
    let client = site.swarm.lab.client();
    let port = (site.swarm.manager().ip(), 8090);

    let process = Pid::from_raw(db.pid.try_into().unwrap());
    kill(process, Signal::SIGSTOP).unwrap();
    let connect = || Ok(std::net::TcpStream::connect(port)?);
    let waiting = client.run(connect).unwrap();
    site.diagnose(1, "unhealthy", &["db.1", "port 80/tcp wait"]);

    kill(process, Signal::SIGCONT).unwrap();
    drop(waiting);
    site.until_healed();
}
