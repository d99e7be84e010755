//! Replays recorded exchanges of a real Docker Engine (28.5) from an in-process server on a unix
//! socket, and compares what this client prints, and what it asks for, with what the stock client
//! printed and asked for. `tests/captures/NAME.txt` is the terminal, `NAME.http.json` the wire.
//!
//! The clock is stopped at the moment of the recorded responses, so ages need no masks.

#![expect(
    clippy::unwrap_used,
    reason = "a recording that does not read is a failed test"
)]

mod requests;
mod server;
mod stack_plans;

use std::io::Write;
use std::sync::Arc;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use serde_json::Value;
use swarm_api::json::is_empty;
use swarm_manager_cli::{Clock, Environment, Terminal, run_with};
use tokio::net::UnixListener;

use server::{Exchange, Mismatches, Server, captures, exchanges, serve};

/// A writer whose bytes the test can read.
#[derive(Clone, Default)]
pub(crate) struct Shared(Arc<Mutex<Vec<u8>>>);

impl Write for Shared {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Shared {
    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.0.lock().clone()).unwrap()
    }
}

/// What a run printed and how it ended.
#[derive(Debug, PartialEq, Eq)]
struct Ran {
    out: String,
    err: String,
    code: u8,
    mismatches: Vec<String>,
}

/// Runs a command against the recording `name`, or against several that are joined by `+`.
fn run(name: &str, words: &[&str]) -> Ran {
    run_at(name, words, 0)
}

/// Runs a command so many milliseconds into the second of the recorded responses.
fn run_at(name: &str, words: &[&str], millis: i64) -> Ran {
    run_against(name.split('+').flat_map(exchanges).collect(), words, millis)
}

fn run_against(recorded: Vec<Exchange>, words: &[&str], millis: i64) -> Ran {
    let date = recorded
        .iter()
        .filter_map(|e| e.headers.get("date"))
        .next_back()
        .unwrap();
    let now = jiff::fmt::rfc2822::parse(date).unwrap().timestamp();
    let now = now + jiff::SignedDuration::from_millis(millis);
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("engine.sock");
    let host = format!("unix://{}", socket.display());
    let (out, err) = (Shared::default(), Shared::default());
    let mismatches = Mismatches::default();
    let server = Server::new(recorded, &mismatches);
    let terminal = terminal(&out, &err, now);
    let args: Vec<String> = words.iter().map(ToString::to_string).collect();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let tasks = tokio::task::LocalSet::new();
    let code = tasks.block_on(&runtime, async {
        let listener = UnixListener::bind(&socket).unwrap();
        tokio::task::spawn_local(serve(listener, server));
        run_with(&args, crate::with_host(&host), terminal).await
    });
    let mismatches = mismatches.lock().clone();
    Ran {
        out: out.text(),
        err: err.text(),
        code,
        mismatches,
    }
}

pub(crate) fn terminal(out: &Shared, err: &Shared, now: Timestamp) -> Terminal {
    Terminal {
        out: Box::new(out.clone()),
        err: Box::new(err.clone()),
        input: Box::new(std::io::empty()),
        screen: None,
        interactive: false,
        clock: Clock::Stopped(now),
        zone: TimeZone::UTC,
    }
}

/// The recorded terminal: its text (both streams) and exit code, with our name for Docker's.
fn golden(name: &str) -> (String, u8) {
    let text = std::fs::read_to_string(captures().join(format!("{name}.txt"))).unwrap();
    let (_, text) = text.split_once('\n').unwrap();
    let (shown, code) = text.rsplit_once("[exit ").unwrap();
    let code = code.trim_end().trim_end_matches(']').parse().unwrap();
    let ours = shown
        .replace("    docker swarm join", "    swarm-manager swarm join")
        .replace(
            "'docker swarm join-token",
            "'swarm-manager swarm join-token",
        );
    (ours, code)
}

/// Runs a command and expects the recorded terminal and nothing asked that was not recorded.
fn replay(name: &str, words: &[&str]) {
    let (text, code) = golden(name);
    // The date header has whole seconds; the recorded moment lies anywhere within that second.
    let mut moments = (0..1000).step_by(50);
    let same = moments.find_map(|millis| {
        let ran = run_at(name, words, millis);
        (ran.out == text).then_some(ran)
    });
    let ran = same.unwrap_or_else(|| run(name, words));
    assert_eq!(format!("{}{}", ran.out, ran.err), text, "{name}");
    assert_eq!(ran.code, code, "{name}");
    assert_eq!(ran.mismatches, Vec::<String>::new(), "{name}");
}

#[test]
fn tables_are_the_recorded_ones() {
    for (name, words) in [
        ("node_ls", &["node", "ls"][..]),
        ("node_ps", &["node", "ps"]),
        ("service_ls", &["service", "ls"]),
        ("service_ls_jobs", &["service", "ls"]),
        ("service_ps", &["service", "ps", "web"]),
        ("service_ps_history", &["service", "ps", "web"]),
        ("network_ls", &["network", "ls"]),
        ("container_ls", &["container", "ls"]),
        ("container_ls_all", &["container", "ls", "-a", "--no-trunc"]),
    ] {
        replay(name, words);
    }
}

#[test]
fn inspections_print_the_servers_json() {
    replay("node_inspect", &["node", "inspect", "self"]);
    replay("service_inspect", &["service", "inspect", "web"]);
    replay(
        "service_inspect_pretty",
        &["service", "inspect", "--pretty", "web"],
    );
    replay("network_inspect", &["network", "inspect", "mynet"]);
}

#[test]
fn swarm_commands_print_the_recorded_texts() {
    replay(
        "swarm_init",
        &["swarm", "init", "--advertise-addr", "10.99.0.12"],
    );
    replay("swarm_join_token", &["swarm", "join-token", "worker"]);
    replay("swarm_ca", &["swarm", "ca"]);
    replay("unlock_key", &["swarm", "unlock-key"]);
}

#[test]
fn changes_send_the_recorded_requests() {
    replay(
        "network_create",
        &["network", "create", "-d", "overlay", "mynet"],
    );
    replay("service_scale", &["service", "scale", "-d", "web=1"]);
    replay("service_rm", &["service", "rm", "web", "job"]);
    replay("service_logs", &["service", "logs", "--tail", "2", "web"]);
}

#[test]
fn secrets_and_configs_are_created_and_listed_as_recorded() {
    let dir = tempfile::tempdir().unwrap();
    for (kind, name, content) in [
        ("secret", "s1", "topsecret"),
        (
            "config",
            "c1",
            "hello {{.Node.Hostname}} {{.Service.Name}} {{.Task.Slot}}\n",
        ),
    ] {
        let file = dir.path().join(kind);
        std::fs::write(&file, content).unwrap();
        let create = [kind, "create", name, file.to_str().unwrap()];
        replay(&format!("{kind}_create"), &create);
        replay(&format!("{kind}_ls"), &[kind, "ls"]);
    }
}

#[test]
fn errors_are_the_recorded_ones() {
    replay("err_bad_filter", &["node", "ls", "-f", "foo=bar"]);
    replay("err_demote_last", &["node", "demote", "refnode2"]);
    replay("err_node_inspect_unknown", &["node", "inspect", "nosuch"]);
    replay("err_service_ps_unknown", &["service", "ps", "nosuch"]);
}

#[test]
fn a_service_is_created_with_the_recorded_spec() {
    let words = "service create -d --no-resolve-image --name web --replicas 2 -p 8080:80 -e A=b \
        --label l=v --constraint node.hostname==refnode2 --limit-memory 32M --reserve-cpu 0.1 \
        --restart-max-attempts 3 --mount type=volume,src=vol1,dst=/v \
        --health-cmd true --health-interval 5s busybox httpd -f -p 80";
    let words: Vec<&str> = words.split_whitespace().collect();
    let ran = run("service_create", &words);
    assert_eq!(ran.out, "kzdtybctfl608s05w25pul5j4\n");
    assert_eq!((ran.err.as_str(), ran.code), ("", 0));
    assert_eq!(ran.mismatches, [""; 0], "the request is another one");
}

const STACK: &str = r#"
x-image: &image { image: "${STACK_TEST_IMAGE:-busybox}" }
services:
  web:
    <<: *image
    command: httpd -f -p 80
    ports: ["8081:80"]
    volumes: ["data:/data"]
    secrets: [se]
    configs: [cf]
    networks: [back]
    deploy:
      replicas: 2
      labels: [a=b]
      update_config: { parallelism: 2, order: start-first }
      resources: { limits: { cpus: 0.5, memory: 32M, pids: 50 } }
  db:
    <<: *image
    networks: [back]
    deploy: { mode: global }
networks: { back: }
volumes: { data: }
secrets: { se: { file: ./secret } }
configs: { cf: { file: ./config } }
"#;

/// Removes what is not set.
fn meaning(value: &Value) -> Value {
    let Some(fields) = value.as_object() else {
        return value.clone();
    };
    let set = fields.iter().filter(|(_, field)| !is_empty(field));
    set.map(|(name, field)| (name.clone(), meaning(field)))
        .collect()
}

#[test]
fn a_stack_is_deployed_with_the_recorded_requests() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    write("secret", "topsecret");
    write(
        "config",
        "hello {{.Node.Hostname}} {{.Service.Name}} {{.Task.Slot}}\n",
    );
    let file = write("stack.yml", STACK);
    // The second recording has the requests by which we check a stack first.
    let ran = run(
        "stack_deploy+stack_checks",
        &["stack", "deploy", "-c", &file, "st"],
    );
    let (text, code) = golden("stack_deploy");
    assert_eq!(ran.code, code, "{}", ran.err);
    let sorted = |text: &str| {
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines.sort_unstable();
        lines
    };
    // The stock client creates services in no particular order.
    // It does not say that the registry gave no digest, as it does for `service create`.
    let unpinned = ran.err.find("image busybox:latest could not be accessed");
    let err = &ran.err[..unpinned.unwrap()];
    assert_eq!(sorted(&format!("{err}{}", ran.out)), sorted(&text));
    let differs = |mismatch: &&String| {
        let (sent, recorded) = mismatch.split_once(", recorded ").unwrap();
        let sent = sent.split_once(": sent ").unwrap().1;
        let [sent, recorded] =
            [sent, recorded].map(|text| meaning(&serde_json::from_str(text).unwrap()));
        sent != recorded
    };
    let mismatches: Vec<_> = ran.mismatches.iter().filter(differs).collect();
    // Only the request for the service `web` was recorded.
    let [db] = mismatches.as_slice() else {
        panic!("{mismatches:#?}")
    };
    assert!(db.contains("\"Name\":\"st_db\""), "{db}");
}

#[test]
fn stacks_are_listed_and_removed_as_recorded() {
    replay("stack_ls", &["stack", "ls"]);
    replay("stack_ps", &["stack", "ps", "st"]);
    replay("stack_services", &["stack", "services", "st"]);
    replay("stack_rm", &["stack", "rm", "st"]);
}

/// The client's own part and the engine's root directory label differ by design.
#[test]
fn info_and_version_show_the_server_as_recorded() {
    for (name, words) in [("info", &["info"]), ("version", &["version"])] {
        let ran = run(name, words);
        let (text, code) = golden(name);
        let server = |text: &str| text[text.find("Server:").unwrap()..].to_owned();
        let mask = |text: String| {
            text.lines()
                .map(|l| {
                    if l.starts_with(" Runtimes:") {
                        " Runtimes:"
                    } else {
                        l
                    }
                })
                .collect::<Vec<_>>()
                .join("\n")
        };
        assert_eq!(mask(server(&ran.out)), mask(server(&text)), "{name}");
        assert_eq!(ran.code, code);
        assert!(ran.out.starts_with("Client:\n Version:"), "{}", ran.out);
    }
}

/// The stock client prints the error to standard error and exits with 64.
#[test]
fn a_template_of_info_or_version_that_does_not_parse_exits_with_64() {
    for name in ["info", "version"] {
        let ran = run(name, &[name, "--format", "{{"]);
        assert_eq!((ran.out.as_str(), ran.code), ("", 64), "{name}");
        assert_eq!(
            ran.err,
            "template parsing error: template: :1: unclosed action\n"
        );
    }
}

/// The stock client runs templates over Go's types, which have fields that the recorded objects
/// leave out or spell differently.
#[test]
fn a_template_prints_fields_that_the_server_left_out() {
    for (name, kind, object, format, shown) in [
        (
            "node_inspect",
            "node",
            "self",
            "{{.Spec.Name}}|{{.Spec.Labels}}|{{.ManagerStatus.Leader}}",
            "|map[]|true\n",
        ),
        (
            "network_inspect",
            "network",
            "mynet",
            "{{.ID}} {{.Peers}} {{.Services}}",
            "qy5cb3z8vozw6fh8oraqcq99x [] map[]\n",
        ),
        (
            "service_inspect",
            "service",
            "web",
            "{{.Spec.TaskTemplate.ContainerSpec.Hostname}}|{{.Spec.TaskTemplate.ContainerSpec.TTY}}|{{json .UpdateStatus}}",
            "|false|null\n",
        ),
    ] {
        let ran = run(name, &[kind, "inspect", "--format", format, object]);
        assert_eq!(
            (ran.out.as_str(), ran.err.as_str(), ran.code),
            (shown, "", 0),
            "{name}"
        );
    }
}

#[test]
fn custom_formats_and_quiet_lists_print_the_wanted_fields() {
    let out = |name: &str, words: &[&str]| run(name, words).out;
    assert_eq!(
        out(
            "service_ls",
            &["service", "ls", "--format", "{{.Name}} {{.Replicas}}"]
        ),
        "web 2/2\n"
    );
    assert_eq!(
        out(
            "node_ls",
            &[
                "node",
                "ls",
                "--format",
                "{{.Hostname}}{{if .Self}} me{{end}}"
            ]
        ),
        "refnode2 me\nrefnode3\n"
    );
    assert_eq!(
        out(
            "service_inspect",
            &["service", "inspect", "-f", "{{json .Spec.Labels}}", "web"]
        ),
        "{\"l\":\"v\"}\n"
    );
    assert_eq!(
        out("network_ls", &["network", "ls", "-q"]).lines().next(),
        Some("b95adcb0253f")
    );
}

#[test]
fn a_missing_socket_is_named() {
    let (out, err) = (Shared::default(), Shared::default());
    let terminal = terminal(&out, &err, Timestamp::UNIX_EPOCH);
    let args = ["-H", "unix:///nonexistent/swarm.sock", "node", "ls"].map(str::to_owned);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let ran = run_with(&args, Environment::default(), terminal);
    assert_eq!(runtime.block_on(ran), 1);
    assert_eq!(
        err.text(),
        "Cannot connect to the swarm agent at unix:///nonexistent/swarm.sock. \
         Is the swarm-agent running?\n"
    );
}

/// Scripts of shells ask for what the last word can be.
#[test]
fn commands_flags_and_names_are_completed() {
    for (name, words, offered) in [
        ("node_ls", &["sw"][..], "swarm\n"),
        ("node_ls", &["service", "r"], "rebalance\nrm\nrollback\n"),
        ("node_ls", &["node", "ls", "--q"], "--quiet\n"),
        ("node_ls", &["node", "inspect", ""], "refnode2\nrefnode3\n"),
    ] {
        let words: Vec<&str> = ["__complete"].iter().chain(words).copied().collect();
        let ran = run(name, &words);
        assert_eq!((ran.out.as_str(), ran.code), (offered, 0), "{words:?}");
    }
}
