//! The commands `context`, and what a command says about the engine that it has chosen.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;

use jiff::Timestamp;
use serde_json::{Value, json};
use swarm_manager_cli::{Environment, run_with};
use tempfile::TempDir;

use crate::captures::{Shared, terminal};

/// A user with a configuration directory. `DIR` stands for it in commands and their output.
struct User {
    directory: TempDir,
    environment: Environment,
}

const UNREACHABLE: &str =
    "Cannot connect to the swarm agent at unix://DIR/none. Is the swarm-agent running?\n";

impl User {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let environment = Environment {
            configuration: Some(directory.path().into()),
            ..Environment::default()
        };
        Self {
            directory,
            environment,
        }
    }

    /// Runs a line that begins with `swarm` or `docker`, and returns its code and both streams.
    async fn run(&self, line: &str) -> (u8, String) {
        let directory = self.directory.path().to_str().unwrap();
        let words = line.split(' ').map(|word| word.replace("DIR", directory));
        let words: Vec<String> = words.collect();
        let environment = Environment {
            as_docker: words[0] == "docker",
            ..self.environment.clone()
        };
        let shown = Shared::default();
        let terminal = terminal(&shown, &shown, Timestamp::UNIX_EPOCH);
        let code = run_with(&words[1..], environment, terminal).await;
        (code, shown.text().replace(directory, "DIR"))
    }

    async fn ok(&self, line: &str) -> String {
        let (code, shown) = self.run(line).await;
        assert_eq!(code, 0, "{line}: {shown}");
        shown
    }

    fn config(&self) -> Value {
        let text = fs::read(self.directory.path().join("config.json")).unwrap();
        serde_json::from_slice(&text).unwrap()
    }
}

#[tokio::test]
async fn contexts_are_shared_and_each_name_has_its_own_current_one() {
    let user = User::new();
    let before = json!({"auths": {"r": {}}, "plugins": {"other": {"a": "b"}}});
    let file = user.directory.path().join("config.json");
    fs::write(file, before.to_string()).unwrap();
    let created = "swarm context create prod --description=Shop --docker=host=ssh://u@node.invalid";
    let created = user.ok(created).await;
    assert_eq!(created, "prod\nSuccessfully created context \"prod\"\n");
    user.ok("docker context create copy --from=prod").await;
    user.ok("swarm context use prod").await;
    assert_eq!(user.ok("docker context show").await, "default\n");
    user.ok("docker context use copy").await;
    let table = "\
NAME      DESCRIPTION                              DOCKER ENDPOINT                ERROR
copy      Shop                                     ssh://u@node.invalid
default   Current SWARM_HOST based configuration   unix:///run/swarm/swarm.sock
prod *    Shop                                     ssh://u@node.invalid";
    let listed = user.ok("swarm context ls").await;
    assert!(
        listed.lines().map(str::trim_end).eq(table.lines()),
        "{listed}"
    );
    let inspected = "docker context inspect -f {{.Name}}={{.Endpoints.docker.Host}}";
    assert_eq!(user.ok(inspected).await, "copy=ssh://u@node.invalid\n");
    assert_eq!(user.config()["currentContext"], "copy");

    let refusals = "context \"copy\" is in use, set -f flag to force remove\n\
        context \"default\" cannot be removed\ncontext \"none\" does not exist\n";
    let refused = user.run("swarm context rm copy default none").await;
    assert_eq!(refused, (1, refusals.to_owned()));
    user.ok("swarm context rm -f copy prod").await;
    assert_eq!(user.ok("swarm context ls -q").await, "default\n");
    assert_eq!(user.config(), before);
}

#[tokio::test]
async fn a_context_that_cannot_be_used_is_not_stored() {
    let user = User::new();
    fs::write(user.directory.path().join("text"), "no PEM").unwrap();
    user.ok("swarm context create taken").await;
    for (words, reason) in [
        ("create taken", "already exists"),
        ("create default", "is a reserved context name"),
        ("create ../up", "is invalid"),
        ("create new --from=none", "context not found"),
        ("create new --docker=host=ftp://a", "unable to parse host"),
        (
            "create new --docker=hots=a",
            "unrecognized config key: hots",
        ),
        ("create new --docker=host=a,ca=DIR/none", "no such file"),
        (
            "create new --docker=host=a,ca=DIR/text",
            "not a certificate",
        ),
        (
            "create new --docker=host=a,skip-tls-verify=1,key=DIR/text",
            "no certificate",
        ),
        ("import new DIR/text", "is not a context"),
        ("use none", "context not found"),
    ] {
        let (code, shown) = user.run(&format!("swarm context {words}")).await;
        assert!(code == 1 && shown.contains(reason), "{words}: {shown}");
    }
    let without_files = "swarm -H a --tlsverify --tlscacert= context create new";
    assert!(user.run(without_files).await.1.contains("needs a TLS file"));
    assert_eq!(user.ok("swarm context ls -q").await, "default\ntaken\n");
}

#[tokio::test]
async fn a_missing_current_context_stops_commands_and_can_be_left() {
    let user = User::new();
    user.ok("swarm context create gone").await;
    user.ok("swarm context use gone").await;
    fs::remove_dir_all(user.directory.path().join("contexts")).unwrap();
    let missing = "context \"gone\": context not found\n";
    assert_eq!(user.run("swarm node ls").await, (1, missing.to_owned()));
    assert!(
        user.ok("swarm context ls")
            .await
            .contains("context not found")
    );
    user.ok("swarm context use default").await;
    assert_eq!(user.config(), json!({}));
}

#[tokio::test]
async fn a_command_says_so_if_dockers_settings_name_another_machine() {
    let mut user = User::new();
    let here = format!("unix://{}/none", user.directory.path().display());
    user.environment.swarm_host = Some(here);
    let warning = |setting: &str, flag: &str| {
        format!(
            "WARNING: acting on this machine (unix://DIR/none), although {setting} names \
             ssh://far.invalid: to act there, use {flag}\n{UNREACHABLE}"
        )
    };
    user.ok("docker context create far --docker=host=ssh://far.invalid")
        .await;
    user.ok("docker context use far").await;
    let expected = warning("Docker's current context", "--context far");
    assert_eq!(user.run("swarm node ls").await, (1, expected));

    user.environment.docker_host = Some("ssh://far.invalid".to_owned());
    let expected = warning("DOCKER_HOST", "--host ssh://far.invalid");
    assert_eq!(user.run("swarm node ls").await.1, expected);
    assert_eq!(
        user.run("swarm -H unix://DIR/none node ls").await.1,
        UNREACHABLE
    );

    user.environment.docker_host = Some("unix:///nonexistent/docker.sock".to_owned());
    assert_eq!(user.run("swarm node ls").await.1, UNREACHABLE);
}

#[tokio::test]
async fn a_flag_without_meaning_here_is_named_and_the_command_goes_on() {
    let user = User::new();
    for (words, flag) in [
        ("create --cpu-count=2 --isolation=default a", "cpu-count"),
        ("run --cpu-percent=50 a", "cpu-percent"),
        ("update --kernel-memory=1g a", "kernel-memory"),
        ("build --rm --progress=tty -", "progress"),
        ("build --rm=false -", "rm"),
        (
            "--tlsverify service update --isolation=default a",
            "tlsverify",
        ),
    ] {
        let (_, shown) = user.run(&format!("swarm -H unix://DIR/none {words}")).await;
        let warning = format!("WARNING: flag --{flag} has no effect: ");
        assert!(shown.starts_with(&warning), "{words}: {shown}");
        assert_eq!(shown.matches("WARNING").count(), 1, "{words}: {shown}");
        assert!(shown.contains(UNREACHABLE), "{words}: {shown}");
    }
}
