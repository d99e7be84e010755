//! `docs/tutorials/lost-host.md`, with each of three hosts cut off in turn under load. The commands and their
//! output are read from the guide.

use std::{collections::BTreeSet, fs};

use anyhow::{Context as _, ensure};
use swarm_testkit::{netns::run, wait, walkthrough};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, api};

use super::https::{self, Pebble};
use crate::{examples::EXAMPLES, volumes::postgres::Writer};

struct Guide<'s> {
    swarm: &'s Swarm,
    /// Each command with its output.
    steps: Vec<String>,
    done: BTreeSet<usize>,
    /// The hosts that stand for node1, where the operator is, node2, which is lost, and node3.
    hosts: [usize; 3],
}

/// A line without its numbers and its spacing. Parentheses go too: they are lost with an ID in them
/// that begins with a digit.
pub(crate) fn shape(line: &str) -> String {
    let is_number = |word: &&str| word.trim_start_matches('(').starts_with(char::is_numeric);
    let words = line.split_whitespace().filter(|it| !is_number(it));
    words
        .collect::<String>()
        .replace("host", "node")
        .replace(char::is_numeric, "")
        .replace(['(', ')'], "")
}

impl<'s> Guide<'s> {
    fn read(swarm: &'s Swarm) -> Self {
        let text =
            fs::read_to_string(format!("{EXAMPLES}/../docs/tutorials/lost-host.md")).unwrap();
        let text = text
            .replace("\\\n", "")
            .replace("192.0.2.10", &swarm.lab.free_ip().to_string());
        let steps = text.split("\n$ swarm-manager ").skip(1);
        let steps = steps
            .map(|it| it.split("```").next().unwrap().to_owned())
            .collect();
        Self {
            swarm,
            steps,
            done: BTreeSet::new(),
            hosts: [1, 2, 3],
        }
    }

    /// Runs the step that has this text, and compares its output.
    fn run(&mut self, part: &str) -> anyhow::Result<()> {
        let position = self
            .steps
            .iter()
            .position(|it| it.contains(part))
            .context("no such step")?;
        self.done.insert(position);
        let step = self.steps[position].replace("node3", &format!("host{}", self.hosts[2]));
        let step = step.replace("postgres:18", "--publish=5432:5432 postgres");
        let (mut lines, mut client) = (
            step.lines(),
            self.swarm.lab.host(self.hosts[0]).swarm_command(),
        );
        let output = client
            .args(lines.next().unwrap_or_default().split_whitespace())
            .output()?;
        let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
        for line in lines.filter(|it| *it != "...") {
            ensure!(
                shape(&printed).contains(&shape(line)),
                "{line:?} is not in: {printed}"
            );
        }
        Ok(())
    }

    fn until(&mut self, part: &str) {
        wait::until(part, 3 * CONVERGE_TIMEOUT, || self.run(part)).unwrap();
    }

    /// Makes the home of the volume the host that is lost next.
    fn prepare_loss_of(&mut self, lost: usize) {
        self.until("No problems");
        self.swarm
            .run(&format!("volume move shop host{lost}"))
            .unwrap();
        self.hosts = [lost % 3 + 1, lost, 0];
    }

    fn find_standby(&mut self) {
        let volume = api::get(self.swarm.manager(), "/swarm.v1/volumes/shop").unwrap();
        let name = volume["Standby"]["Node"].as_str().unwrap();
        self.hosts[2] = name.trim_start_matches("host").parse().unwrap();
    }
}

pub(crate) fn check_indexes(swarm: &Swarm) {
    let script = "exec pg_amcheck -U postgres --install-missing --heapallindexed postgres";
    let mut check = swarm.lab.client().command("sh");
    check
        .env("PGHOST", swarm.lab.free_ip().to_string())
        .env("PGPASSWORD", "secret");
    run(check.args(["-c", script])).unwrap();
}

#[test]
fn the_shop_of_the_guide_outlasts_the_loss_of_each_host() {
    let swarm = Swarm::up_with_defaults(3, 3).unwrap();
    let (lab, mut guide) = (&swarm.lab, Guide::read(&swarm));
    walkthrough::push_postgres(lab).unwrap();
    guide.run("swarm update").unwrap();
    let pebble = Pebble::start(lab, lab.free_ip()).unwrap();
    https::deploy(&swarm, &pebble).unwrap();
    guide.run("service create").unwrap();
    let writer = Writer::start(&swarm, lab.free_ip());
    for lost in 1..=3 {
        pebble.until_site(lab);
        guide.prepare_loss_of(lost);
        writer.check("a move");
        writer.losing_rows_of(|| {
            guide.run("volume sync").unwrap();
            guide.find_standby();
            lab.set_connected(lost, false).unwrap();
            guide.until("is down");
            pebble.until_site(lab);
        });
        guide.run("Volume shop is on").unwrap();
        writer.check("a promotion");
        check_indexes(&swarm);
        lab.set_connected(lost, true).unwrap();
        let is_aside = || {
            lab.host(lost)
                .swarm(&["volume", "ls"])
                .is_ok_and(|it| it.contains("shop.aside-"))
        };
        wait::until_true("the old data aside", 3 * CONVERGE_TIMEOUT, is_aside).unwrap();
        writer.check("the old home's return");
    }
    pebble.until_site(lab);
    assert_eq!(guide.done.len(), guide.steps.len());
}
