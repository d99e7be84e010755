//! `examples/notes`, step by step as in `docs/tutorials/postgres.md`, while a client stores notes.

use std::{
    collections::BTreeSet,
    fs,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    sync::mpsc::{self, RecvTimeoutError},
    thread::JoinHandle,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, ensure};
use swarm_testkit::{
    lab::{self, Lab, Layer, Start},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use super::{EXAMPLES, write_postgres, write_shell};

const RESTIC: &str = "restic/restic:0.18.1";
/// Several services start one after another in a deployment.
const DEPLOYMENT_TIMEOUT: Duration = Duration::from_mins(2);
/// Each request starts two processes, so a higher rate would slow down the tests beside this one.
const REQUEST_PAUSE: Duration = Duration::from_millis(100);

/// The second migration. `STATEMENT` makes it fail, or take its time.
const MIGRATION: &str = r"
select :version < 2 as due \gset
\if :due
    STATEMENT;
    alter table notes add column done boolean not null default false;
    insert into migrations values (2);
\endif
";
const UNTIL_GO: &str = "do $$ begin
    while not exists (select from notes where text = 'go') loop perform pg_sleep(0.1); end loop;
end $$";

#[test]
fn migrations_a_new_password_and_backups_lose_no_request_and_no_row() {
    let stack = Stack::prepare().unwrap();
    stack.roll_out(Client::Docker, 1);
    assert_eq!(stack.starts(), ["release 1, schema 1"; 2]);

    let writer = Writer::start(&stack);
    a_failed_migration_holds_the_rollout(&stack);
    the_application_waits_for_a_slow_migration(&stack);
    the_password_changes(&stack);
    a_rollback_to_the_revoked_password_replaces_no_task(&stack);
    let written = writer.stop();

    let notes = stack.request("GET /").unwrap();
    let stored: BTreeSet<_> = notes
        .lines()
        .filter_map(|it| it.split('|').nth(1))
        .collect();
    let lost: Vec<_> = written
        .iter()
        .filter(|it| !stored.contains(it.as_str()))
        .collect();
    assert!(
        written.len() > 10 && lost.is_empty(),
        "{lost:?} of {written:?}"
    );

    for job in ["dump", "backup"] {
        assert_eq!(
            stack.tasks(job, ""),
            BTreeSet::new(),
            "a deployment ran {job}"
        );
    }
    assert_eq!(restored_backup(&stack), notes);
}

fn a_failed_migration_holds_the_rollout(stack: &Stack) {
    let before = stack.tasks("app", "");
    stack.write_migration("select 1 / 0");
    stack.deploy(Client::Docker, 2, &stack.never);
    let failed = "waiting for notes_migrate to complete: it has failed";
    stack.until_explained("app", &[failed]);
    let blocked = "waiting for notes_app to be healthy: its own rollout is blocked";
    stack.until_explained("revoke", &[blocked]);
    stack.request("POST /held").unwrap();
    assert_eq!(stack.tasks("app", ""), before);
    assert_eq!(stack.tasks("app", "Running"), before);
}

fn the_application_waits_for_a_slow_migration(stack: &Stack) {
    let (before, revoked) = (stack.tasks("app", ""), stack.tasks("revoke", ""));
    stack.write_migration(UNTIL_GO);
    stack.deploy(Client::Docker, 3, &stack.never);
    stack.until_new_task("migrate", "Running", &BTreeSet::new());
    stack.request("POST /held").unwrap();
    assert_eq!(stack.tasks("app", ""), before);

    stack.request("POST /go").unwrap();
    stack.until_rolled_out(&revoked);
    let (first, third) = ("release 1, schema 1", "release 3, schema 2");
    assert_eq!(stack.starts(), [first, first, third, third]);
}

/// Nothing but the file differs from the previous deployment.
fn the_password_changes(stack: &Stack) {
    let before = stack.tasks("app", "Running");
    let old = stack.role();
    stack.log_in(&old, "first").unwrap();
    fs::write(stack.directory.join("app_password"), "second\n").unwrap();
    stack.roll_out(Client::Ours, 3);

    let after = stack.tasks("app", "Running");
    assert!(after.is_disjoint(&before), "{after:?}");
    let new = stack.role();
    stack.log_in(&new, "second").unwrap();
    for role in [old, new] {
        let error = format!("{:#}", stack.log_in(&role, "first").unwrap_err());
        assert!(error.contains("password authentication failed"), "{error}");
    }
    let decisions = ["versions: rotate", "notes_app_password", "start: released"];
    stack.until_explained("app", &decisions);
}

fn a_rollback_to_the_revoked_password_replaces_no_task(stack: &Stack) {
    let before = stack.tasks("app", "Running");
    stack.run("service rollback --detach notes_app");
    wait::until("the rollback to pause", CONVERGE_TIMEOUT, || {
        let state = stack.run("service inspect --format={{.UpdateStatus.State}} notes_app");
        ensure!(state.trim() == "rollback_paused", "{state}");
        Ok(())
    })
    .unwrap();
    assert_eq!(stack.tasks("app", "Running"), before);
}

/// Lets the schedule make a backup. Returns its notes, as an empty database gets them.
fn restored_backup(stack: &Stack) -> String {
    stack.deploy(Client::Ours, 3, "*/5 * * * * *");
    stack.until_new_task("backup", "Complete", &BTreeSet::new());
    stack.until_explained("backup", &["started the run of"]);
    let log = stack.run("service logs --raw notes_backup");
    let snapshot = log
        .lines()
        .find_map(|line| line.strip_prefix("snapshot ")?.strip_suffix(" saved"))
        .unwrap_or_else(|| panic!("{log}"));

    // The next run may have the repository's lock by now.
    let script = format!(
        r#""$0" service exec notes_db createdb -U postgres restored &&
        "$0" -H "unix://$1" run --rm -i -v notes_backups:/backups --entrypoint restic {RESTIC} \
            --repo /backups --password-file /dev/stdin --no-lock \
            dump {snapshot} /dump/notes.dump <restic_password |
        "$0" service exec -i notes_db pg_restore -U postgres -d restored"#
    );
    let client = stack.swarm.manager().swarm_command();
    let mut shell = Command::new("sh");
    shell.envs(
        client
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    shell.current_dir(&stack.directory).args(["-c", &script]);
    run(shell
        .arg(client.get_program())
        .arg(stack.swarm.lab.host(2).socket()))
    .unwrap();
    stack
        .psql("", "-U postgres -d restored", "table notes order by id")
        .unwrap()
}

#[derive(Debug, Clone, Copy)]
enum Client {
    Ours,
    Docker,
}

/// A swarm, and a copy of the example's directory, in which the test edits what its user would.
struct Stack {
    swarm: Swarm,
    directory: PathBuf,
    /// A nightly schedule whose hour is half a day away.
    never: String,
}

impl Stack {
    fn prepare() -> anyhow::Result<Self> {
        let swarm = Swarm::up(2)?;
        push_images(&swarm.lab)?;
        let directory = swarm.lab.directory().join("notes");
        let example = Path::new(EXAMPLES).join("notes");
        run(Command::new("cp").arg("-r").arg(example).arg(&directory))?;
        fs::write(directory.join("app_password"), "first\n")?;
        for name in ["db_password", "restic_password"] {
            let file = directory.join(name);
            fs::write(&file, format!("the-{name}\n"))?;
            swarm.run(&format!("secret create notes_{name} {}", file.display()))?;
        }
        let hours = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() / 3600;
        Ok(Self {
            swarm,
            directory,
            never: format!("0 {} * * *", (hours + 12) % 24),
        })
    }

    fn run(&self, words: &str) -> String {
        self.swarm.run(words).unwrap()
    }

    fn write_migration(&self, statement: &str) {
        let first = fs::read_to_string(Path::new(EXAMPLES).join("notes/migrations.sql")).unwrap();
        let both = first + &MIGRATION.replace("STATEMENT", statement);
        fs::write(self.directory.join("migrations.sql"), both).unwrap();
    }

    fn deploy(&self, client: Client, release: u32, schedule: &str) {
        let mut command = match client {
            Client::Ours => self.swarm.manager().swarm_command(),
            Client::Docker => self.swarm.manager().docker_command(),
        };
        command
            .current_dir(&self.directory)
            .envs([("BACKUP_NODE", "host2"), ("BACKUP_SCHEDULE", schedule)])
            .env("RELEASE", release.to_string())
            .args(["stack", "deploy", "--compose-file", "stack.yml", "notes"]);
        run(&mut command).unwrap();
    }

    fn roll_out(&self, client: Client, release: u32) {
        let revoked = self.tasks("revoke", "");
        self.deploy(client, release, &self.never);
        self.until_rolled_out(&revoked);
    }

    /// Waits for a further run of the chain's last job, and for the old tasks to be gone.
    fn until_rolled_out(&self, revoked: &BTreeSet<String>) {
        self.until_new_task("revoke", "Complete", revoked);
        let is_settled = || self.tasks("app", "Running").len() == 2;
        wait::until_true("two tasks of the application", CONVERGE_TIMEOUT, is_settled).unwrap();
    }

    /// The IDs of a service's tasks whose state begins with this text.
    fn tasks(&self, service: &str, state: &str) -> BTreeSet<String> {
        let names = self.run("service ls --format={{.Name}}");
        if !names.contains(service) {
            return BTreeSet::new();
        }
        let format = "--format={{.ID}}:{{.CurrentState}}";
        let tasks = self.run(&format!("service ps {format} notes_{service}"));
        let tasks = tasks.lines().filter_map(|line| line.split_once(':'));
        let tasks = tasks.filter(|task| task.1.starts_with(state));
        tasks.map(|task| task.0.to_owned()).collect()
    }

    fn until_new_task(&self, service: &str, state: &str, known: &BTreeSet<String>) {
        let what = format!("a task of {service} that is {state}");
        let is_there = || !self.tasks(service, state).is_subset(known);
        if let Err(error) = wait::until_true(&what, DEPLOYMENT_TIMEOUT, is_there) {
            panic!("{error:#}\n{}", self.run("stack ps --no-trunc notes"));
        }
    }

    /// Waits for these texts, in this order, in the decisions that `service ps` prints on stderr.
    fn until_explained(&self, service: &str, texts: &[&str]) {
        let service = format!("notes_{service}");
        wait::until(&texts.join(", then "), CONVERGE_TIMEOUT, || {
            let mut client = self.swarm.manager().swarm_command();
            let output = client.args(["service", "ps", &service]).output()?;
            let decisions = String::from_utf8(output.stderr)?;
            let rest = texts.iter().try_fold(decisions.as_str(), |rest, text| {
                Some(rest.split_once(*text)?.1)
            });
            ensure!(rest.is_some(), "{decisions}");
            Ok(())
        })
        .unwrap();
    }

    /// The release and the schema that each task of the application found at its start. A task
    /// that came too early has failed, or has found the older schema.
    fn starts(&self) -> Vec<String> {
        assert_eq!(self.tasks("app", "Failed"), BTreeSet::new());
        let log = self.run("service logs --raw notes_app");
        let starts = log.lines().filter_map(|line| line.split_once(", role "));
        let mut starts: Vec<_> = starts.map(|start| start.0.to_owned()).collect();
        starts.sort();
        starts
    }

    /// The application's role. There must be only one.
    fn role(&self) -> String {
        let query = "select rolname from pg_roles where rolname like 'app\\_%'";
        let roles = self.psql("", "-U postgres", query).unwrap();
        assert_eq!(roles.lines().count(), 1, "{roles}");
        roles.trim().to_owned()
    }

    fn log_in(&self, role: &str, password: &str) -> anyhow::Result<String> {
        let flags = format!("-h 127.0.0.1 -U {role} -d postgres");
        self.psql(password, &flags, "select count(*) from notes")
    }

    fn psql(&self, password: &str, flags: &str, statement: &str) -> anyhow::Result<String> {
        let words = format!("service exec -e PGPASSWORD={password} notes_db psql -tA {flags} -c");
        let words: Vec<_> = words.split(' ').chain([statement]).collect();
        self.swarm.manager().swarm(&words)
    }

    fn server(&self) -> SocketAddr {
        SocketAddr::from((self.swarm.manager().ip(), 5000))
    }

    fn request(&self, line: &str) -> anyhow::Result<String> {
        let server = self.server();
        self.swarm.lab.client().run(|| request(server, line))
    }
}

/// The body of a response of 200. It may take long on a busy machine, but it must come.
fn request(server: SocketAddr, line: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect_timeout(&server, CONVERGE_TIMEOUT)?;
    stream.set_read_timeout(Some(CONVERGE_TIMEOUT))?;
    stream.write_all(format!("{line} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.starts_with("HTTP/1.0 200 "), "{response:?}");
    let (_, body) = response.split_once("\r\n\r\n").context("no body")?;
    Ok(body.to_owned())
}

/// A client outside the swarm that stores one note after another, and repeats no request.
struct Writer {
    /// Dropping it ends the thread.
    running: mpsc::Sender<()>,
    thread: JoinHandle<anyhow::Result<Vec<String>>>,
}

impl Writer {
    fn start(stack: &Stack) -> Self {
        let (running, stopped) = mpsc::channel();
        let server = stack.server();
        let thread = stack.swarm.lab.client().spawn(move || {
            let mut written = Vec::new();
            while stopped.recv_timeout(REQUEST_PAUSE) == Err(RecvTimeoutError::Timeout) {
                let note = format!("note-{}", written.len());
                request(server, &format!("POST /{note}")).with_context(|| note.clone())?;
                written.push(note);
            }
            Ok(written)
        });
        Self { running, thread }
    }

    /// The notes that were stored. Fails if a request has.
    fn stop(self) -> Vec<String> {
        drop(self.running);
        self.thread.join().unwrap().unwrap()
    }
}

fn push_images(lab: &Lab) -> anyhow::Result<()> {
    let root = lab.directory().join("image-postgres");
    let path = write_postgres(&root, &["createdb", "pg_dump", "pg_restore"])?;
    let start = Start {
        command: &["/start"],
        environment: &[&path],
        user: "",
    };
    lab.push_to_hub_mirror("postgres:18-alpine", &Layer::of(&root)?, &start)?;

    let root = lab.directory().join("image-restic");
    let restic = lab::find_binary("restic")?;
    let directory = restic.parent().context("a directory of binaries")?;
    let path = format!("PATH=/bin:{}", directory.display());
    write_shell(&root)?;
    lab::copy_with_libraries(&root, vec![restic])?;
    let start = Start {
        environment: &[&path],
        ..Start::default()
    };
    lab.push_to_hub_mirror(RESTIC, &Layer::of(&root)?, &start)
}
