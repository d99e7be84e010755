//! Egress rules by DNS name.

mod real_resolvers;

use std::{
    net::{Ipv4Addr, SocketAddr, TcpStream},
    path::Path,
    process::Command,
    time::Duration,
};

use anyhow::{Result, ensure};
use swarm_testkit::{
    connection::{Connection, at, listen},
    wait,
};
use swarm_tests_netns::{
    APP, CONVERGE_TIMEOUT, Swarm, Task,
    outside::{LINK_LOCAL, Outside},
    run_with_stdin,
};

const RULES: &str = "api.example.com:443,*.example.org:443,*.example.org:7000/tcp";

fn start(labels: &str) -> Result<(Swarm, Outside, Task)> {
    let swarm = Swarm::up(1)?;
    let outside = Outside::start(&swarm.lab)?;
    swarm.run("network create -d overlay --ipv6 app")?;
    let clients = swarm.lab.directory().join("clients");
    std::fs::create_dir(&clients)?;
    let mount = format!("--mount=type=bind,src={},dst=/clients", clients.display());
    let web = swarm.start("web", 1, &format!("--network=app {mount} {labels}"))?;
    Ok((swarm, outside, web))
}

fn compile(compiler: &str, binary: &Path, source: &str, flags: &[&str]) -> Result<()> {
    let words = [
        "-Wall",
        "-Werror",
        "-o",
        binary.to_str().unwrap(),
        "-xc",
        "-",
    ];
    let built = run_with_stdin(Command::new(compiler), &[&words, flags].concat(), source)?;
    ensure!(built.status.success(), "{built:?}");
    Ok(())
}

fn name_of(address: Ipv4Addr) -> String {
    format!("at-{}.example.org", address.to_string().replace('.', "-"))
}

fn lookup(task: &Task, name: &str) -> Result<Ipv4Addr> {
    let text = task.exec(&["nslookup", "-type=a", &format!("{name}.")])?;
    let last = text.split_whitespace().next_back();
    Ok(last.unwrap_or_default().parse()?)
}

fn connect(task: &Task, to: impl Into<SocketAddr>) -> Result<TcpStream> {
    let to = to.into();
    (task.netns()).run(|| Ok(TcpStream::connect_timeout(&to, CONVERGE_TIMEOUT)?))
}

/// Sends a SYN, and waits until `policy ls` has it as denied.
fn assert_denied(swarm: &Swarm, task: &Task, address: Ipv4Addr, port: u16) -> Result<()> {
    let (to, moment) = (SocketAddr::from((address, port)), Duration::from_millis(50));
    let attempt = task
        .netns()
        .run(|| Ok(TcpStream::connect_timeout(&to, moment)?));
    ensure!(attempt.is_err(), "{to} is open");
    let format = "--format={{.Destination}}:{{.Port}}={{.Verdict}}";
    until_printed(
        swarm,
        &format!("policy ls {format}"),
        &format!("{to}=denied"),
    )
}

/// Goes by both outputs, because `status` and `policy check` fail when they have something to say.
fn until_printed(swarm: &Swarm, command: &str, part: &str) -> Result<()> {
    wait::until(part, CONVERGE_TIMEOUT, || {
        let text = swarm.run(command).unwrap_or_else(|it| format!("{it:#}"));
        ensure!(text.contains(part), "{text}");
        Ok(())
    })
}

/// Returns when the node has the label. It writes a later one with it or after it.
fn label(swarm: &Swarm, task: &Task, label: &str) -> Result<()> {
    swarm.run(&format!(
        "service update --detach --label-add=swarm.policy.{label} web"
    ))?;
    let mark = format!("mark{}", fastrand::u32(..));
    swarm.run(&format!(
        "service create --detach --name={mark} --replicas=0 --network=app {}",
        swarm.lab.web_image()
    ))?;
    wait::until("the mark", CONVERGE_TIMEOUT, || lookup(task, &mark)).map(drop)
}

fn open(swarm: &Swarm, task: &Task, name: &str) -> Result<Connection> {
    let listener = listen(&swarm.lab.client(), 7000)?;
    Connection::open(
        &task.netns(),
        0,
        at(lookup(task, name)?.octets(), 7000),
        &listener,
    )
}

#[test]
fn a_service_reaches_only_what_its_own_lookups_of_allowed_names_have_returned() -> Result<()> {
    let (swarm, outside, web) = start(&format!("--label=swarm.policy.egress={RULES}"))?;
    let flags = "--network=app --label=swarm.policy.egress=api.example.com:443,169.254.77.7:80";
    let other = swarm.start("other", 1, flags)?;
    let api = lookup(&web, "API.example.com")?;
    connect(&web, (api, 443))?;
    connect(&web, (lookup(&web, "a.b.example.org")?, 443))?;
    connect(&web, (web.resolve_ipv6("v6.example.org.")?, 443))?;
    // Netty queries the target of an allowed CNAME by itself, and gets that rule's ports.
    let edge = lookup(&web, "cdn.test")?;
    connect(&web, (edge, 443))?;
    assert_denied(&swarm, &web, edge, 81)?;
    lookup(&other, "cdn.test").unwrap_err();
    assert_denied(&swarm, &other, api, 443)?;
    assert_denied(&swarm, &web, api, 80)?;
    until_printed(&swarm, "status", "web: a policy denies its connections")?;
    until_printed(&swarm, "status", "no rule allows api.example.com:80/tcp")?;

    outside.take_asked();
    for name in [
        "secret.evil.test",
        "example.org",
        "data.cdn.test",
        "api.example.com.evil.test",
    ] {
        let refusal = format!("{:#}", lookup(&web, name).unwrap_err());
        assert!(refusal.contains("NXDOMAIN"), "{refusal}");
    }
    web.exec(&["nslookup", "-type=txt", "data.evil.test."])
        .unwrap_err();
    assert_eq!(outside.take_asked(), [""; 0]);
    until_printed(&swarm, "policy ls", "secret.evil.test")?;
    until_printed(
        &swarm,
        "status",
        "no rule allows api.example.com.evil.test and",
    )?;
    until_printed(
        &swarm,
        "policy check web a.example.org:443",
        "allowed by swarm.policy.egress=*.example.org:443, unless it is a node's address",
    )?;
    until_printed(
        &swarm,
        "policy check web evil.test:443",
        "web does not reach evil.test:443",
    )?;

    connect(&other, (LINK_LOCAL, 80))?;
    for address in [LINK_LOCAL, swarm.manager().ip()] {
        assert_eq!(lookup(&web, &name_of(address))?, address);
        assert_denied(&swarm, &web, address, 443)?;
    }
    // A task outside that overlay would send this to the outside.
    let alone = swarm.start("alone", 1, "--label=swarm.policy.egress=*.example.org")?;
    let member = lookup(&alone, &name_of(other.address(APP)?))?;
    assert_denied(&swarm, &alone, member, 80)
}

#[test]
fn an_audit_proposes_names_and_connections_last_as_long_as_a_rule_covers_theirs() -> Result<()> {
    let (mut swarm, _outside, web) = start("--label=swarm.policy.mode=audit")?;
    let [mut kept, mut cut] =
        ["db.example.org", "old.example.org"].map(|it| open(&swarm, &web, it).unwrap());
    kept.check(1)?;
    cut.check(1)?;
    let suggested = "egress.suggested=db.example.org:7000/tcp,old.example.org:7000/tcp";
    until_printed(&swarm, "policy suggest web", suggested)?;
    swarm.lab.host_mut(1).kill_agent()?;
    swarm.lab.host_mut(1).spawn_agent()?;
    until_printed(&swarm, "service ls", "1/1")?;
    for rule in ["egress=*.example.org:7000", "mode=enforce"] {
        label(&swarm, &web, rule)?;
        kept.check(2)?;
        cut.check(2)?;
    }
    label(&swarm, &web, "egress=db.example.org:7000")?;
    assert!(cut.check(3).is_err());
    kept.check(3)?;
    swarm.run("verify")?;
    kept.check(4)
}

#[test]
fn no_first_syn_is_lost_to_rotating_addresses_with_glibc_and_musl_and_without_an_agent()
-> Result<()> {
    let (mut swarm, outside, web) = start(&format!("--label=swarm.policy.egress={RULES}"))?;
    let compilers = ["cc", "musl-gcc"];
    for compiler in compilers {
        let binary = swarm.lab.directory().join("clients").join(compiler);
        compile(compiler, &binary, include_str!("client.c"), &["-static"])?;
    }
    let mut idle = open(&swarm, &web, "db.example.org")?;
    let [cached, forgotten] = [(); 2].map(|()| lookup(&web, "api.example.com").unwrap());
    // Each run alone has more addresses than a service may keep.
    let run_clients = || {
        compilers.iter().try_for_each(|client| {
            let words = [
                &format!("/clients/{client}"),
                "api.example.com",
                "5000",
                &cached.to_string(),
            ];
            web.exec(&words).map(drop)
        })
    };
    run_clients()?;
    assert_denied(&swarm, &web, forgotten, 443)?;
    swarm.lab.host_mut(1).kill_agent()?;
    run_clients()?;
    outside.take_asked();
    lookup(&web, "secret.evil.test").unwrap_err();
    assert_eq!(outside.take_asked(), [""; 0]);
    let late = lookup(&web, "api.example.com")?;
    swarm.lab.host_mut(1).spawn_agent()?;
    until_printed(&swarm, "service ls", "1/1")?;
    label(&swarm, &web, "egress.more=mail.example.com:25")?;
    connect(&web, (late, 443))?;
    idle.check(1)
}
