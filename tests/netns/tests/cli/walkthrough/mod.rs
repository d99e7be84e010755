//! The first hours with a swarm, as people have been walked through them for years: `story.txt` has
//! every command and its response. Nodes are hosts of a lab; the images are made on the spot.

mod expected_output;
mod terminal;

use std::{collections::BTreeSet, panic, process::Command, thread};

use anyhow::{Context as _, bail};
use swarm_testkit::{
    lab::{Host, Lab, Plan, Provider},
    netns::{Netns, ip, run},
    wait,
};
use swarm_tests_netns::CONVERGE_TIMEOUT;

use self::expected_output::{Names, fill_in, matches};

const STORY: &str = include_str!("story.txt");

/// The address that tasks of the story ping. Here the client outside the swarm has it.
const PINGED: &str = "8.8.8.8";

/// The hosts of the story, and the machine that visits their site.
struct Stage {
    lab: Lab,
    client: Netns,
    is_in_cloud: bool,
}

impl Stage {
    /// Replaces the hosts' addresses by those at which the client reaches them.
    fn for_client(&self, words: &str) -> String {
        let hosts = self.lab.hosts().iter().filter(|_| self.is_in_cloud);
        hosts.fold(words.to_owned(), |words, host| {
            let public = Provider::public_address(host);
            words.replace(&host.ip().to_string(), &public.to_string())
        })
    }
}

/// One command of the story.
#[derive(Debug)]
struct Step<'a> {
    place: &'a str,
    command: &'a str,
    expected: &'a str,
}

/// The steps of a chapter. Each begins with `HOST $ COMMAND`.
fn steps(chapter: &str) -> impl Iterator<Item = Step<'_>> {
    let paragraphs = chapter.match_indices(" $ ").map(|(at, _)| {
        let start = chapter[..at].rfind('\n').map_or(0, |end| end + 1);
        (start, at)
    });
    let starts: Vec<_> = paragraphs.collect();
    let ends: Vec<_> = starts.iter().skip(1).map(|(start, _)| *start).collect();
    let ends = ends.into_iter().chain([chapter.len()]);
    starts.into_iter().zip(ends).map(|((start, at), end)| {
        let text = &chapter[at + 3..end];
        let (command, expected) = text.split_once('\n').unwrap_or((text, ""));
        Step {
            place: &chapter[start..at],
            command,
            expected,
        }
    })
}

/// Whether a command only asks. It is then asked with Docker's own client, too, and until the
/// response is the wanted one: a table changes as long as something happens.
fn is_read_only(words: &[&str]) -> bool {
    let read_only = ["info", "ls", "ps", "logs", "--help", "join-token"];
    words.iter().take(3).any(|word| read_only.contains(word))
}

/// The host of a step. A name that stands for nothing yet is a host that no name stands for.
fn host<'a>(lab: &'a Lab, place: &str, names: &mut Names) -> anyhow::Result<&'a Host> {
    let filled = fill_in(place, names);
    let named: BTreeSet<&String> = names.values().collect();
    let mut hosts = lab.hosts().iter();
    let found = if filled.starts_with('<') {
        hosts.find(|host| !named.contains(&host.name().to_owned()))
    } else {
        hosts.find(|host| host.name() == filled)
    };
    found.with_context(|| format!("no host {filled}"))
}

fn perform(stage: &Stage, step: &Step<'_>, names: &mut Names) -> anyhow::Result<()> {
    let command = fill_in(step.command, names);
    if let Some(curl) = command.strip_prefix("curl ") {
        let words = stage.for_client(curl);
        let text = run(stage.client.command("curl").args(words.split(' ')))?;
        return compare(step, &text, names);
    }
    let host = host(&stage.lab, step.place, names)?;
    let words: Vec<&str> = command.split(' ').skip(1).collect();
    let screen = |mut client: Command| terminal::watch(client.args(&words));
    if !is_read_only(&words) {
        return compare(step, &screen(host.swarm_command())?, names);
    }
    wait::until("the response", CONVERGE_TIMEOUT, || {
        compare(step, &screen(host.swarm_command())?, names)?;
        compare(step, &screen(host.docker_command())?, names)
    })
}

fn compare(step: &Step<'_>, text: &str, names: &mut Names) -> anyhow::Result<()> {
    // Our binary has a name of its own.
    let mut text = text.replace("swarm-manager", "docker");
    let mut expected = step.expected.to_owned();
    // An election can happen at any time.
    if expected.contains(" Reachable ") && text.matches(" Leader ").count() == 1 {
        [text, expected] = [text, expected].map(|table| table.replace(" Leader ", " Reachable "));
    }
    // Lists are sorted by name, and Docker invents names of services at random.
    let (head, rows) = expected.split_once('\n').unwrap_or_default();
    let mut rows: Vec<&str> = rows.lines().collect();
    rows.reverse();
    let reversed = format!("{head}\n{}", rows.join("\n"));
    let is_list = step.command.contains("service ls");
    if matches(&expected, &text, names) || is_list && matches(&reversed, &text, names) {
        return Ok(());
    }
    bail!(
        "wanted:\n{}\nprinted:\n{text}",
        fill_in(step.expected, names)
    )
}

/// Follows some chapters of the story, which begin with `# `.
fn follow(stage: &Stage, chapters: &str) {
    let addresses = stage.lab.hosts().iter();
    let addresses = addresses.map(|host| (format!("ip-of-{}", host.name()), host.ip().to_string()));
    let addresses: Names = addresses.collect();
    for chapter in chapters.split("\n# ") {
        let mut names = addresses.clone();
        for step in steps(chapter) {
            perform(stage, &step, &mut names)
                .with_context(|| format!("{} $ {}", step.place, step.command))
                .unwrap();
        }
    }
}

pub(crate) fn walk_through(provider: Option<Provider>) -> anyhow::Result<()> {
    let mut lab = Lab::start(&Plan::from_environment(4)?)?;
    swarm_testkit::walkthrough::push(&lab)?;
    let (client, address) = if let Some(provider) = provider {
        let internet = lab.move_to(provider, &[80])?;
        (internet.netns, internet.address)
    } else {
        (lab.client(), lab.client_ip())
    };

    run(client
        .command("ip")
        .args(["addr", "add", PINGED, "dev", "eth0"]))?;
    let route = format!("route add {PINGED} via {address}");
    if provider.is_some() {
        run(lab.switch().command("ip").args(route.split(' ')))?;
    }
    for host in lab.hosts_mut() {
        if provider.is_none() {
            ip(host.containerd_namespace(), &route)?;
        }
        host.spawn_agent()?;
    }

    let stage = Stage {
        lab,
        client,
        is_in_cloud: provider.is_some(),
    };
    // The first chapter has a host of its own, because most commands only wait.
    let (alone, together) = STORY.split_once("\n# Three hosts").unwrap();
    let mut alone = alone.to_owned();
    if provider.is_some_and(Provider::has_public_nic) {
        // Docker asks for the address too.
        alone = alone.replace(
            "swarm init\n",
            "swarm init --advertise-addr <ip-of-host4>\n",
        );
    }
    thread::scope(|scope| {
        let first = scope.spawn(|| follow(&stage, &alone));
        follow(&stage, together);
        first
            .join()
            .unwrap_or_else(|panicked| panic::resume_unwind(panicked));
    });
    Ok(())
}

#[test]
fn every_command_of_the_walkthrough_prints_what_docker_swarm_does() -> anyhow::Result<()> {
    walk_through(None)
}
