//! Wrong arguments, flags and values, and `--help`, which need no server.
//! `tests/captures/refusals.txt` is what the stock client (28.2) printed. This binary must print
//! the same under its own name, and end with the same exit code.

#![expect(
    clippy::unwrap_used,
    reason = "a recording that does not read is a failed test"
)]

use std::cell::RefCell;
use std::io::Write;
use std::rc::Rc;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use swarm_manager_cli::{Clock, Terminal, run_with};

/// Both streams in the order they were written.
#[derive(Clone, Default)]
struct Screen(Rc<RefCell<Vec<u8>>>);

impl Write for Screen {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.borrow_mut().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// A recorded command line with what was on the terminal after it.
struct Case {
    line: String,
    shown: String,
    code: u8,
}

fn cases() -> Vec<Case> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/captures/refusals.txt");
    let text = std::fs::read_to_string(path).unwrap();
    let recorded = text.split("$ docker ").skip(1);
    recorded
        .map(|recorded| {
            let (line, rest) = recorded.split_once('\n').unwrap();
            let (shown, code) = rest.rsplit_once("[exit ").unwrap();
            Case {
                line: line.to_owned(),
                shown: shown.to_owned(),
                code: code.trim_end().trim_end_matches(']').parse().unwrap(),
            }
        })
        .collect()
}

/// The words of a line, of which some are in double quotes.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    for (at, part) in line.split('"').enumerate() {
        if at % 2 == 1 {
            words.push(part.to_owned());
        } else {
            words.extend(part.split_whitespace().map(str::to_owned));
        }
    }
    words
}

/// Flags that the recorded client does not have for the swarm: of later ones, and of our own.
const OURS: &[&str] = &[
    "--dry-run",
    "--encrypted-networks",
    "--ingress-address",
    "--ingress-constraint",
    "--memory-swap",
    "--memory-swappiness",
    "--plan",
    "--progress-deadline",
    "--to",
    "--translate",
    "--trusted-subnets",
    "--tunnel-port",
    "--volume-policy",
];
/// Flags that have no effect here, so that our help texts leave them out.
const REFUSED: &[&str] = &[
    "--credential-spec",
    "--disable-content-trust",
    "--external-ca",
    "--help",
    "--isolation",
    "--kernel-memory",
    "--storage-opt",
    "--use-api-socket",
];
/// The same for flags that have none in only one command.
const REFUSED_BY: &[(&str, &str)] = &[
    (
        "build",
        "--cpu-period --cpu-quota --cpu-shares --cpuset-cpus --cpuset-mems",
    ),
    ("build", "--memory --memory-swap --rm --security-opt"),
    ("rmi", "--platform"),
];

/// A help text without the explanations of some flags.
fn without(text: &str, flags: &[&str]) -> String {
    let mut kept = String::new();
    let mut is_left_out = false;
    for line in text.split_inclusive('\n') {
        // The names of flags are in one column, and their explanations in another one.
        let name = line.get(6..).filter(|name| name.starts_with("--"));
        if let Some(long) = name {
            is_left_out = flags.iter().any(|flag| {
                let rest = long.strip_prefix(flag);
                rest.is_some_and(|rest| rest.starts_with([' ', '\n']))
            });
        } else if !line.starts_with("   ") {
            is_left_out = false;
        }
        if !is_left_out {
            kept.push_str(line);
        }
    }
    kept
}

#[test]
fn refusals_and_help_texts_are_the_stock_clients() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let no_server = crate::with_host("unix:///nonexistent/swarm.sock");
    for Case { line, shown, code } in cases() {
        let screen = Screen::default();
        let terminal = Terminal {
            out: Box::new(screen.clone()),
            err: Box::new(screen.clone()),
            input: Box::new(std::io::empty()),
            screen: None,
            interactive: false,
            clock: Clock::Stopped(Timestamp::UNIX_EPOCH),
            zone: TimeZone::UTC,
        };
        let ours = runtime.block_on(run_with(&words(&line), no_server.clone(), terminal));
        let printed = String::from_utf8(screen.0.borrow().clone()).unwrap();
        let printed = printed.replace("swarm-manager", "docker");
        // Docker has no `secret update` and no `config update`.
        let is_ours = |line: &&str| line.starts_with("  update      Replace the content");
        let lines = printed.split_inclusive('\n');
        let printed: String = lines.filter(|line| !is_ours(line)).collect();
        let own = REFUSED_BY.iter().filter(|(name, _)| line.starts_with(name));
        let mut refused: Vec<&str> = own.flat_map(|(_, flags)| flags.split(' ')).collect();
        refused.extend(REFUSED);
        let added = match line.as_str() {
            run if run.starts_with("run") => Vec::new(),
            // Docker has this one for `swarm init` alone.
            update if update.starts_with("swarm update") => [OURS, &["--data-path-port"]].concat(),
            plan if plan.starts_with("service update") || plan.starts_with("stack deploy") => {
                [OURS, &["--format"]].concat()
            }
            _ => OURS.to_vec(),
        };
        let (ours_alone, dockers_alone) = (without(&printed, &added), without(&shown, &refused));
        if ours_alone == printed && dockers_alone == shown {
            assert_eq!(printed, shown, "{line}");
        } else {
            // The longest flag decides how wide the columns are.
            let words = |text: &str| {
                text.split_whitespace()
                    .map(str::to_owned)
                    .collect::<Vec<_>>()
            };
            assert_eq!(words(&ours_alone), words(&dockers_alone), "{line}");
        }
        assert_eq!(ours, code, "{line}");
    }
}
