//! The seeded operator. Each round has one fault and three changes, each to another stack.

use anyhow::ensure;
use swarm_testkit::lab::Lab;

use super::{
    HOSTS,
    faults::Fault,
    journal,
    stacks::{FIRST, Stack, TOOLS},
    status::Problem,
};

#[derive(Debug, Clone, Copy)]
enum Kind {
    Deploy,
    Canary,
    BrokenRelease,
    Drain,
    Prune,
}

const KINDS: [Kind; 6] = [
    Kind::Deploy,
    Kind::Deploy,
    Kind::Canary,
    Kind::BrokenRelease,
    Kind::Drain,
    Kind::Prune,
];

#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    /// A stack, with the number of its release.
    Deploy(Stack, u32),
    /// A service's update with this flag, which is rolled back at the end of the round.
    Update(&'static str, &'static str),
    /// A drain until the end of the round.
    Drain(usize),
    /// A prune of everything unused on each healthy host.
    Prune,
}

#[derive(Debug)]
pub(super) struct Round {
    pub(super) fault: Fault,
    pub(super) host: usize,
    /// The first change is under way when the fault begins, and the others follow during it.
    pub(super) changes: [Change; 3],
    /// The healthy manager that the operator uses.
    pub(super) console: usize,
}

/// Deals items in random order, and each once before any comes again.
#[derive(Debug)]
struct Deck<T> {
    all: Vec<T>,
    left: Vec<T>,
}

impl<T: Copy> Deck<T> {
    fn of(all: &[T]) -> Self {
        let (all, left) = (all.to_vec(), Vec::new());
        Self { all, left }
    }

    fn deal(&mut self, random: &mut fastrand::Rng) -> T {
        if self.left.is_empty() {
            self.left.clone_from(&self.all);
        }
        self.left.swap_remove(random.usize(..self.left.len()))
    }
}

#[derive(Debug)]
pub(super) struct Operator {
    random: fastrand::Rng,
    faults: Deck<Fault>,
    kinds: Deck<Kind>,
    release: u32,
}

impl Operator {
    pub(super) fn new(random: fastrand::Rng) -> Self {
        Self {
            random,
            faults: Deck::of(&Fault::ALL),
            kinds: Deck::of(&KINDS),
            release: 1,
        }
    }

    fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.random.usize(..among.len())]
    }

    pub(super) fn next_round(&mut self) -> Round {
        let fault = self.faults.deal(&mut self.random);
        let host = self.pick(fault.hosts());
        let mut stacks = Deck::of(&[&FIRST[..], &[TOOLS]].concat());
        let changes = [(); 3].map(|()| {
            let stack = stacks.deal(&mut self.random);
            match self.kinds.deal(&mut self.random) {
                Kind::Deploy => {
                    self.release += 1;
                    Change::Deploy(stack, self.release)
                }
                Kind::Canary => Change::Update(self.pick(stack.services), "--env-add=CANARY=1"),
                Kind::BrokenRelease => {
                    Change::Update(self.pick(stack.services), "--entrypoint=/absent")
                }
                Kind::Drain => Change::Drain(self.pick(&HOSTS)),
                Kind::Prune => Change::Prune,
            }
        });
        let console = (host + self.random.usize(..HOSTS.len() - 1)) % HOSTS.len() + 1;
        Round {
            fault,
            host,
            changes,
            console,
        }
    }
}

/// Runs a command whose words have no spaces.
pub(super) fn command(lab: &Lab, host: usize, words: &str) -> anyhow::Result<String> {
    journal::note(format_args!("  host{host}$ {words}"));
    let words: Vec<_> = words.split_whitespace().collect();
    lab.host(host).swarm(&words)
}

/// Deals with the two problems that rightly wait for an operator after a fault of this host.
pub(super) fn attend(lab: &Lab, problem: &Problem, faulty: Option<usize>) -> anyhow::Result<()> {
    let (name, _) = problem.text.split_once(':').unwrap_or_default();
    if problem.kind == "members-together" {
        // Nothing moves back after a drain.
        let words = problem.remedy.split('#').next().unwrap_or_default();
        command(lab, 1, words.trim_start_matches("swarm-manager "))?;
    } else if let Some(host) = faulty.filter(|_| problem.kind == "update-paused") {
        // A task whose data is on the faulty host could not start elsewhere.
        let print = |words: &[&str]| lab.host(1).swarm(&[&["service"], words, &[name]].concat());
        let mounts = print(&[
            "inspect",
            "--format={{json .Spec.TaskTemplate.ContainerSpec.Mounts}}",
        ])?;
        let errors = print(&["ps", "--format={{.Node}}:{{.Error}}"])?;
        if mounts.contains(r#""Type":"volume""#) && errors.contains(&format!("host{host}:\"")) {
            command(lab, 1, &format!("service update --detach {name}"))?;
        }
    }
    Ok(())
}

impl Round {
    pub(super) fn apply(&self, lab: &Lab, change: Change) -> anyhow::Result<()> {
        let run = |words: String| command(lab, self.console, &words).map(drop);
        match change {
            Change::Deploy(stack, release) => {
                journal::note(format_args!(
                    "  host{}$ stack deploy {}",
                    self.console, stack.name
                ));
                stack.deploy(lab, lab.host(self.console), release)
            }
            Change::Update(service, flag) => {
                run(format!("service update --detach {flag} {service}"))
            }
            Change::Drain(host) => run(format!("node update --availability=drain host{host}")),
            Change::Prune => {
                for host in HOSTS.into_iter().filter(|it| *it != self.host) {
                    command(lab, host, "system prune --all --force")?;
                    let pruned = command(lab, host, "volume prune --all --force")?;
                    ensure!(!pruned.contains("Deleted Volumes"), "host{host}: {pruned}");
                }
                Ok(())
            }
        }
    }

    /// Takes back a change that lasts for one round.
    pub(super) fn undo(&self, lab: &Lab, change: Change) -> anyhow::Result<()> {
        let words = match change {
            Change::Update(service, _) => format!("service rollback --detach {service}"),
            Change::Drain(host) => format!("node update --availability=active host{host}"),
            Change::Deploy(..) | Change::Prune => return Ok(()),
        };
        command(lab, self.console, &words).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nine_rounds_have_every_fault_and_the_operator_is_on_a_healthy_host() {
        for seed in 0..100 {
            let mut operator = Operator::new(fastrand::Rng::with_seed(seed));
            let rounds = Fault::ALL.map(|_| operator.next_round());
            for fault in Fault::ALL {
                assert!(rounds.iter().any(|it| it.fault == fault), "{rounds:?}");
            }
            for round in rounds {
                assert!(HOSTS.contains(&round.console) && round.console != round.host);
                assert!(round.host != 1 || !round.fault.ends_host(), "{round:?}");
            }
        }
    }
}
