//! Deploys each stack file of `examples/` unchanged, and checks what it is there to show. The lab's
//! mirror of Docker Hub has images of this machine's binaries under the names that the files use.

mod notes;

use std::{
    collections::BTreeSet,
    fs,
    net::{SocketAddr, TcpListener},
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, ensure};
use swarm_testkit::{
    http,
    lab::{self, Lab, Layer, Plan, Start},
    netns::run,
    wait,
    walkthrough::copy_postgres,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

pub(crate) const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples");

/// Deploys a file and asserts what it is for.
type Check = fn(&Swarm, &str);

const CHECKS: [(&str, Check); 3] = [
    ("policy.yml", each_tier_reaches_only_the_next),
    ("web.yml", replicas_serve_their_config),
    ("wiki.yml", the_database_stays_with_its_volume),
];

/// The variables for which the examples have no default.
const REQUIRED_VARIABLES: [(&str, &str); 4] = [
    ("BACKUP_NODE", "host1"),
    ("DB_NODE", "host2"),
    ("DOMAIN", "example.com"),
    ("RELEASE", "1"),
];

const NGINX: &str = r"#!/bin/sh
echo 'user root; pid /tmp/pid; events {}
http { access_log off; include /etc/nginx/conf.d/*.conf; }' >/tmp/nginx.conf
exec nginx -e stderr -c /tmp/nginx.conf -g 'daemon off;'
";

/// As in the official image, the server gives up root, its first start makes the database with the
/// password from a file, and its Unix socket asks for no password.
const POSTGRES: &str = r#"#!/bin/sh
set -e
[ "$(id -u)" != 0 ] || exec su postgres -c "PATH=$PATH exec /start"
export PGDATA=/var/lib/postgresql/18/docker
if [ ! -e "$PGDATA" ]; then
    initdb --pwfile="$POSTGRES_PASSWORD_FILE" --auth-host=scram-sha-256 --locale=C --no-sync
    echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
fi
exec postgres -c listen_addresses='*' -c fsync=off
"#;

/// Takes the settings of Wiki.js. `/?TITLE` stores a page, and every request lists the pages.
const WIKI: &str = r#"#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
export PGPASSWORD="$(cat "$DB_PASS_FILE")" PGCONNECT_TIMEOUT=5
psql -h "$DB_HOST" -p "$DB_PORT" -U "$DB_USER" -d "$DB_NAME" -qtA 2>&1 -c "
    set client_min_messages = error;
    create table if not exists pages (title text);
    insert into pages values ('$QUERY_STRING');
    select distinct title from pages where title <> ''"
"#;

#[test]
fn every_example_is_a_valid_stack_file_and_has_a_check() {
    let mut checked = BTreeSet::from(CHECKS.map(|(file, _)| file.to_owned()));
    checked.insert("https.yml".to_owned()); // `stacks::https` has the third-party programs for it
    checked.insert("notes/stack.yml".to_owned()); // `notes` follows its guide
    assert_eq!(stack_files(), checked, "each example needs a check");

    let manager = Plan::from_environment(1).unwrap().manager;
    let examples = copy_with_password().unwrap();
    for file in checked {
        let mut client = Command::new(&manager);
        client.current_dir(&examples).envs(REQUIRED_VARIABLES);
        // No such socket can exist, and the command needs none.
        client.env("DOCKER_HOST", "unix:///dev/null/swarm.sock");
        let printed = run(client.args(["stack", "config", "--compose-file", &file])).unwrap();
        assert!(printed.contains("services:"), "{file}: {printed}");
    }
}

#[test]
fn every_example_deploys_unchanged_and_does_what_it_is_for() {
    let swarm = Swarm::up(2).unwrap();
    push_nginx(&swarm.lab).unwrap();
    push_postgres_and_wiki(&swarm.lab).unwrap();
    for (file, check) in CHECKS {
        check(&swarm, file);
    }
}

/// Copies the examples, and adds the file that the guide to `notes` has its reader make.
fn copy_with_password() -> anyhow::Result<PathBuf> {
    let copy = Path::new(env!("CARGO_TARGET_TMPDIR")).join("examples");
    if copy.exists() {
        fs::remove_dir_all(&copy)?;
    }
    run(Command::new("cp").args(["-R", EXAMPLES]).arg(&copy))?;

    fs::write(copy.join("notes/app_password"), "correct-horse")?;
    Ok(copy)
}

/// The YAML files below `examples/`, at any depth.
fn stack_files() -> BTreeSet<String> {
    let words = [EXAMPLES, "-iregex", r".*\.ya?ml", "-printf", r"%P\n"];
    let found = run(Command::new("find").args(words)).unwrap();
    found.lines().map(str::to_owned).collect()
}

fn each_tier_reaches_only_the_next(swarm: &Swarm, file: &str) {
    create_secret(swarm, "shop_db_password");
    let api = swarm.lab.web_image();
    let variables = [("DB_NODE", "host2"), ("API_IMAGE", api.as_str())];
    deploy(swarm, file, "shop", &variables);
    wait::until("the API's page through the proxy", CONVERGE_TIMEOUT, || {
        let page = get(swarm, 8000, "/")?;
        ensure!(page.contains(" saw client "), "{page}");
        Ok(())
    })
    .unwrap();
    wait::until("the API to reach the database", CONVERGE_TIMEOUT, || {
        connect(swarm, "shop_api", "db 5432")
    })
    .unwrap();

    let address = SocketAddr::from((swarm.lab.client_ip(), 9000));
    let listen = || anyhow::Ok(TcpListener::bind(address)?);
    let _server = swarm.lab.client().run(listen).unwrap();
    let outside = format!("{} {}", address.ip(), address.port());
    for (service, server) in [
        ("shop_proxy", "db 5432"),
        ("shop_db", "api 80"),
        ("shop_api", "proxy 80"),
        ("shop_proxy", outside.as_str()),
        ("shop_api", outside.as_str()),
        ("shop_db", outside.as_str()),
    ] {
        let error = format!("{:#}", connect(swarm, service, server).unwrap_err());
        assert!(error.contains("nc: timed out"), "{error}");
    }
}

fn replicas_serve_their_config(swarm: &Swarm, file: &str) {
    deploy(swarm, file, "site", &[]);
    let greeting = format!("Hello {}, this is ", swarm.lab.client_ip());
    let mut replicas = BTreeSet::new();
    wait::until("three replicas to reply", CONVERGE_TIMEOUT, || {
        let page = get(swarm, 8080, "/")?;
        ensure!(page.starts_with(&greeting), "{page}");
        replicas.insert(page);
        ensure!(replicas.len() == 3, "{replicas:?}");
        Ok(())
    })
    .unwrap();

    let copy = swarm.lab.directory().join(file);
    fs::copy(format!("{EXAMPLES}/{file}"), &copy).unwrap();
    let config = fs::read_to_string(format!("{EXAMPLES}/web.conf")).unwrap();
    let config = config.replace("Hello", "Welcome");
    fs::write(copy.with_file_name("web.conf"), config).unwrap();
    deploy(swarm, copy.to_str().unwrap(), "site", &[]);
    wait::until("a task with the new config", CONVERGE_TIMEOUT, || {
        let page = get(swarm, 8080, "/")?;
        ensure!(page.starts_with("Welcome "), "{page}");
        Ok(())
    })
    .unwrap();
}

fn the_database_stays_with_its_volume(swarm: &Swarm, file: &str) {
    let until_listed = |path: &str| {
        wait::until("the wiki to list its page", CONVERGE_TIMEOUT, || {
            let pages = get(swarm, 3000, path)?;
            ensure!(pages == "welcome\n", "{pages}");
            Ok(())
        })
    };
    create_secret(swarm, "wiki_db_password");
    deploy(swarm, file, "wiki", &[]);
    until_listed("/?welcome").unwrap();

    let running =
        "service ps --filter=desired-state=running --format={{.Node}}:{{.CurrentState}} wiki_db";
    let before = swarm.run(running).unwrap();
    let (home, _) = before.split_once(':').unwrap();
    swarm
        .run(&format!("node update --availability=drain {home}"))
        .unwrap();
    wait::until("the database to move", CONVERGE_TIMEOUT, || {
        let task = swarm.run(running)?;
        ensure!(task.contains("Running") && !task.contains(home), "{task}");
        Ok(())
    })
    .unwrap();
    swarm
        .run(&format!("node update --availability=active {home}"))
        .unwrap();
    until_listed("/").unwrap();
}

fn deploy(swarm: &Swarm, file: &str, name: &str, variables: &[(&str, &str)]) {
    let mut client = swarm.manager().swarm_command();
    client.current_dir(EXAMPLES).envs(variables.iter().copied());
    run(client.args(["stack", "deploy", "--compose-file", file, name])).unwrap();
    // The rollout of a changed config has only begun.
    wait::until("a plan without changes", CONVERGE_TIMEOUT, || {
        let mut client = swarm.manager().swarm_command();
        client.current_dir(EXAMPLES).envs(variables.iter().copied());
        let plan = run(client.args(["stack", "deploy", "--dry-run", "-c", file, name]))?;
        ensure!(plan.ends_with("No changes.\n"), "{plan}");
        Ok(())
    })
    .unwrap();
}

fn create_secret(swarm: &Swarm, name: &str) {
    let file = swarm.lab.directory().join(name);
    fs::write(&file, "correct-horse\n").unwrap();
    let words = ["secret", "create", name, file.to_str().unwrap()];
    swarm.manager().swarm(&words).unwrap();
}

/// Requests a page from a published port, as a client outside of the swarm.
fn get(swarm: &Swarm, port: u16, path: &str) -> anyhow::Result<String> {
    let server = SocketAddr::from((swarm.manager().ip(), port));
    swarm.lab.client().run(|| http::get(server, path))
}

/// Opens and closes a TCP connection from a service's task to `HOST PORT`.
fn connect(swarm: &Swarm, service: &str, server: &str) -> anyhow::Result<String> {
    swarm.run(&format!("service exec {service} nc -w 1 {server} -e true"))
}

pub(crate) fn push_nginx(lab: &Lab) -> anyhow::Result<()> {
    let root = lab.directory().join("image-nginx");
    let binary = lab::find_binary("nginx")?;
    let directory = binary.parent().context("a directory of binaries")?;
    let path = format!("PATH=/bin:{}", directory.display());
    lab::busybox(&root)?;
    lab::copy_with_libraries(&root, vec![binary])?;
    lab::write_script(&root, "start", NGINX)?;
    fs::write(root.join("etc/group"), "root:x:0:\n")?;
    fs::create_dir_all(root.join("var/lib/nginx"))?;
    let start = Start {
        command: &["/start"],
        environment: &[&path],
        user: "",
    };
    lab.push_to_hub_mirror("nginx:alpine", &Layer::of(&root)?, &start)
}

/// Writes busybox, with the commands that the examples' scripts call.
fn write_shell(root: &Path) -> anyhow::Result<()> {
    lab::busybox(root)?;
    for command in ["cut", "find", "grep", "mv", "rm", "sha256sum", "su"] {
        symlink("busybox", root.join("bin").join(command))?;
    }
    Ok(())
}

/// Writes the files of the image `postgres`, with these clients. Returns its variable `PATH`.
fn write_postgres(root: &Path, clients: &[&str]) -> anyhow::Result<String> {
    write_shell(root)?;
    let programs = [&["initdb", "pg_isready", "postgres", "psql"], clients].concat();
    let binaries = copy_postgres(root, &programs)?;
    lab::write_script(root, "start", POSTGRES)?;
    let users = "root:x:0:0::/:/bin/sh\npostgres:x:70:70::/tmp:/bin/sh\n";
    fs::write(root.join("etc/passwd"), users)?;
    fs::write(root.join("etc/group"), "root:x:0:\npostgres:x:70:\n")?;
    let sockets = root.join("var/run/postgresql");
    fs::create_dir_all(&sockets)?;
    fs::set_permissions(sockets, fs::Permissions::from_mode(0o1777))?;
    Ok(format!("PATH=/bin:{}", binaries.display()))
}

/// Two images of one layer, because the wiki needs `psql`.
fn push_postgres_and_wiki(lab: &Lab) -> anyhow::Result<()> {
    let root = lab.directory().join("image-postgres");
    let path = write_postgres(&root, &[])?;
    lab::write_script(&root, "www/cgi-bin/index.cgi", WIKI)?;

    let layer = Layer::of(&root)?;
    let database = Start {
        command: &["/start"],
        environment: &[&path],
        user: "",
    };
    lab.push_to_hub_mirror("postgres:18", &layer, &database)?;
    let wiki = Start {
        command: &["httpd", "-f", "-p", "0.0.0.0:3000", "-h", "/www"],
        ..database
    };
    lab.push_to_hub_mirror("requarks/wiki:2", &layer, &wiki)
}
