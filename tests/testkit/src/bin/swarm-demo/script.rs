//! The demonstration itself: a swarm, and then what it does that Docker's does not. Every command
//! is the real one and every output what it printed; a command that fails ends the script.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::PathBuf,
    sync::mpsc::{self, RecvTimeoutError},
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use swarm_testkit::{
    http,
    lab::{self, Host, Lab, Plan, Underlay},
    wait,
};

use crate::{
    application,
    screen::{act, prompt, say, shell, show, typed},
};

const HOSTS: usize = 3;
const PORT: u16 = 8080;
const SLEEPER_PORT: u16 = 8081;
const CONVERGE_TIMEOUT: Duration = Duration::from_mins(1);
/// Between two requests during the update.
const REQUEST_PAUSE: Duration = Duration::from_millis(5);

pub(crate) fn run(agent: PathBuf, manager: PathBuf, keep: bool) -> anyhow::Result<()> {
    if lab::stop_kept()? > 0 {
        say("An earlier demo is taken down.");
    }
    let mut lab = Lab::start(&Plan {
        hosts: HOSTS,
        underlay: Underlay::Switch,
        agent,
        manager,
    })?;
    make_swarm(&mut lab)?;
    serve(&lab)?;
    trace(&lab)?;
    update(&lab)?;
    wake(&lab)?;
    move_address(&lab)?;
    act("Who talks to whom: the eBPF programs have counted these connections");
    typed(lab.host(1), "map")?;
    show_published(lab.host(1))?;
    if keep {
        application::start(&lab)?;
        invite(&lab);
        return lab.keep();
    }
    drop(lab);
    say("\nEverything is taken down.");
    say("`cargo xtask demo --keep` leaves the swarm running, with an application and the page.");
    Ok(())
}

fn make_swarm(lab: &mut Lab) -> anyhow::Result<()> {
    act("Three hosts, each a network namespace, and Docker's commands");
    lab.hosts_mut().iter_mut().try_for_each(Host::spawn_agent)?;
    let (manager, ip) = (lab.host(1), lab.host(1).ip());
    typed(
        manager,
        &format!("swarm init --advertise-addr {ip} >/dev/null"),
    )?;
    let token = manager.swarm(&["swarm", "join-token", "--quiet", "worker"])?;
    for host in &lab.hosts()[1..] {
        let join = format!("swarm-manager swarm join --token $TOKEN {ip}:2377");
        show(host.name(), &join, shell(host).env("TOKEN", token.trim()))?;
    }
    Ok(())
}

fn serve(lab: &Lab) -> anyhow::Result<()> {
    let (manager, image) = (lab.host(1), lab.web_image());
    typed(
        manager,
        &format!("service create -q --name web --replicas 2 -p {PORT}:80 {image}"),
    )?;
    typed(
        manager,
        r"service ps web --format 'table {{.Name}}\t{{.Node}}\t{{.CurrentState}}'",
    )?;
    let client = lab.client_ip();
    act(&format!(
        "The routing mesh: every host serves, and tasks see the client's own address, {client}"
    ));
    for host in lab.hosts() {
        let curl = format!("curl -sSm 10 http://{}:{PORT}/", host.ip());
        show(
            "client",
            &curl,
            lab.client().command("sh").env("no_proxy", "*"),
        )?;
    }
    Ok(())
}

fn trace(lab: &Lab) -> anyhow::Result<()> {
    act("One packet: a SYN and its reply, on the host that has no task");
    let is_idle = |host: &&Host| lab.tasks(host).is_ok_and(|tasks| tasks.is_empty());
    let host = lab
        .hosts()
        .iter()
        .find(is_idle)
        .context("every host has a task")?;
    let (client, path) = (lab.client_ip().to_string(), lab.directory().join("trace"));
    prompt(
        host.name(),
        &format!("swarm-agent datapath trace --from {client}"),
    );
    let mut trace = host.datapath_command("trace");
    let output = File::create(&path)?;
    trace
        .args(["--from", &client])
        .stderr(output.try_clone()?)
        .stdout(output);
    let mut running = trace.spawn()?;
    let lines = |count: usize| {
        wait::until("the trace", CONVERGE_TIMEOUT, || {
            let text = fs::read_to_string(&path)?;
            ensure!(text.matches('\n').count() >= count, "{text}");
            Ok(text.lines().take(count).collect::<Vec<_>>().join("\n"))
        })
    };
    let request = || http::get((host.ip(), PORT).into(), "/");
    let traced = lines(1)
        .and_then(|_| lab.client().run(request))
        .and_then(|_| lines(3));
    running.kill()?;
    running.wait()?;
    say(&traced?.replace("bytes: ", "bytes:\n               "));
    Ok(())
}

fn update(lab: &Lab) -> anyhow::Result<()> {
    act("A rolling update replaces both tasks, while the client sends requests to all hosts");
    let servers: Vec<_> = lab.hosts().iter().map(Host::ip).collect();
    let (stop, stopped) = mpsc::channel::<()>();
    let client = lab.client().spawn(move || {
        let goes_on = |_: &_| stopped.recv_timeout(REQUEST_PAUSE) == Err(RecvTimeoutError::Timeout);
        let turns = servers.into_iter().cycle().take_while(goes_on);
        let responses = turns.map(|ip| http::get((ip, PORT).into(), "/"));
        Ok(responses.collect::<Vec<_>>())
    });
    typed(lab.host(1), "service update -q --env-add VERSION=2 web")?;
    drop(stop);
    let replies = client
        .join()
        .map_err(|_| anyhow!("the client has panicked"))??;
    let (sent, failed) = (
        replies.len(),
        replies.iter().filter(|it| it.is_err()).count(),
    );
    let tasks: BTreeSet<_> = replies.iter().flatten().collect();
    say(&format!(
        "{sent} requests, served by {} tasks: {failed} failed.",
        tasks.len()
    ));
    replies.into_iter().try_for_each(|reply| reply.map(drop))
}

fn wake(lab: &Lab) -> anyhow::Result<()> {
    act("An idle service sleeps, and the next SYN wakes it");
    let (manager, image) = (lab.host(1), lab.web_image());
    let flags = format!("-p {SLEEPER_PORT}:80 --label swarm.sleep.after=10s");
    typed(
        manager,
        &format!("service create -q --name wiki {flags} {image}"),
    )?;
    wait::until("the service to sleep", CONVERGE_TIMEOUT, || {
        let replicas = manager.swarm(&["service", "ls", "--format={{.Replicas}}"])?;
        let tasks = manager.swarm(&["service", "ps", "--format={{.CurrentState}}", "wiki"])?;
        ensure!(
            replicas.contains("asleep") && !tasks.contains("Running"),
            "{tasks}"
        );
        Ok(())
    })?;
    typed(
        manager,
        r"service ls --format 'table {{.Name}}\t{{.Replicas}}'",
    )?;
    let curl = format!(
        r"curl -sSm 30 -w 'after %{{time_total}} s\n' http://{}:{SLEEPER_PORT}/",
        manager.ip()
    );
    show(
        "client",
        &curl,
        lab.client().command("sh").env("no_proxy", "*"),
    )?;
    typed(manager, "service ps wiki >/dev/null")?;
    typed(manager, "service rm wiki")
}

fn move_address(lab: &Lab) -> anyhow::Result<()> {
    act("One address for the swarm: it moves when its host loses the cable");
    let (manager, address) = (lab.host(1), lab.free_ip());
    let flags = format!("--ingress-address {address} --ingress-constraint node.role==worker");
    typed(manager, &format!("swarm update {flags}"))?;
    let holder_but = |lost| {
        let holder = wait::until("a holder", CONVERGE_TIMEOUT, || {
            let status = String::from_utf8(manager.swarm_command().arg("status").output()?.stdout)?;
            let holds =
                |it: &usize| *it != lost && status.contains(&format!("{address} is on host{it}"));
            (1..=HOSTS).find(holds).context("none yet")
        })?;
        typed(manager, "status | grep Ingress:")?;
        let curl = format!("curl -sSm 10 http://{address}:{PORT}/");
        show(
            "client",
            &curl,
            lab.client().command("sh").env("no_proxy", "*"),
        )
        .map(|()| holder)
    };
    let first = holder_but(0)?;
    say(&format!("The cable of host{first} is pulled."));
    lab.set_carrier(first, false)?;
    holder_but(first)?;
    lab.set_carrier(first, true)?;
    wait::until("the host's return", CONVERGE_TIMEOUT, || {
        let said = String::from_utf8(manager.swarm_command().arg("map").output()?.stderr)?;
        ensure!(!said.contains("no report"), "{said}");
        Ok(())
    })
}

fn show_published(host: &Host) -> anyhow::Result<()> {
    act("No iptables, IPVS or bridge: the published port is an entry in an eBPF map");
    let dump = format!(
        "bpftool map dump pinned {}/v*/published",
        host.bpffs().display()
    );
    show(host.name(), &dump, &mut shell(host))
}

fn invite(lab: &Lab) {
    act("The swarm keeps running");
    let host = lab.host(1);
    let program = host
        .swarm_command()
        .get_program()
        .to_string_lossy()
        .into_owned();
    let client = lab.client();
    say(&format!(
        "  export SWARM_HOST=unix://{}",
        host.socket().display()
    ));
    say(&format!("  {program} map --stack shop"));
    say(&format!("  {program} ui --role admin"));
    say(&format!(
        "  docker -H unix://{} node ls",
        host.socket().display()
    ));
    say(&format!(
        "  nsenter --net={} curl http://{}:8080/",
        client.path().display(),
        host.ip()
    ));
    say(&format!(
        "  nsenter --net={} tcpdump -ni eth0 udp port 4789",
        host.netns().path().display()
    ));
    say(&format!(
        "  bpftool map dump pinned {}/*/endpoints",
        host.bpffs().display()
    ));
    say("  cargo xtask demo --stop    takes it down");
}
