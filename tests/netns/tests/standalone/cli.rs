//! Standalone containers, images and builds with our own command line.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    os::unix::fs::symlink,
    process::{Child, Command, Output, Stdio},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{
    lab::{Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, pty::Pty, run_with_stdin};

/// The exit code, standard output and standard error.
type Ran = (i32, String, String);

fn texts(output: &Output) -> Ran {
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    let code = output.status.code().unwrap();
    (code, text(&output.stdout), text(&output.stderr))
}

struct Cli(Lab);

impl Cli {
    fn start(with_builder: bool) -> Self {
        let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
        if with_builder {
            lab.host_mut(1).start_builder().unwrap();
        }
        lab.host_mut(1).spawn_agent().unwrap();
        fs::create_dir(lab.directory().join("cli")).unwrap();
        Self(lab)
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.0.directory().join("cli").join(name)
    }

    /// `IMAGE` stands for the lab's image, and what follows ` sh -c ` is one word.
    fn command(&self, line: &str) -> Command {
        let line = line.replace("IMAGE", &self.0.web_image());
        let mut command = self.0.host(1).swarm_command();
        match line.split_once(" sh -c ") {
            Some((words, script)) => command.args(words.split(' ')).args(["sh", "-c", script]),
            None => command.args(line.split(' ')),
        };
        command.current_dir(self.path(""));
        command
    }

    fn run(&self, line: &str, input: &str) -> Ran {
        texts(&run_with_stdin(self.command(line), &[], input).unwrap())
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let (code, out, err) = self.run(line, "");
        assert_eq!(code, 0, "{line}: {out}{err}\n{}", self.0.host(1).log_tail());
        out
    }

    #[track_caller]
    fn fails(&self, line: &str, code: i32, part: &str) {
        let ran = self.run(line, "");
        assert!(ran.0 == code && ran.2.contains(part), "{line}: {ran:?}");
    }
}

fn signal(client: &Child, signal: Signal) {
    kill(Pid::from_raw(client.id().cast_signed()), signal).unwrap();
}

fn ended(mut client: Child) -> Ran {
    let has_ended = || client.try_wait().unwrap().is_some();
    wait::until_true("the client to end", CONVERGE_TIMEOUT, has_ended).unwrap();
    texts(&client.wait_with_output().unwrap())
}

#[test]
fn our_client_runs_containers_and_moves_their_files() {
    let cli = Cli::start(false);
    run_has_streams_and_exit_codes(&cli);
    a_container_is_inspected_and_changed(&cli);
    files_are_copied(&cli);
    images_are_made_and_moved(&cli);
    a_terminal_is_resized_left_and_restored(&cli);
    signals_reach_the_container(&cli);
    assert!(cli.ok("system prune -f").contains("Deleted Containers:"));
}

fn run_has_streams_and_exit_codes(cli: &Cli) {
    cli.fails("run --pull never IMAGE", 125, "No such image");
    let (code, out, err) = cli.run("run -i --rm IMAGE sh -c cat; echo late >&2; exit 7", "in");
    assert_eq!((code, &*out), (7, "in"));
    assert!(
        err.starts_with("Unable to find image") && err.ends_with("\nlate"),
        "{err}"
    );
    let quiet = cli.run("run --rm --pull always --quiet IMAGE sh -c true", "");
    assert_eq!(quiet, (0, String::new(), String::new()));
    cli.fails("run --rm IMAGE nothing", 127, "executable file not found");
    cli.fails("run --rm IMAGE /bin", 126, "/bin");
    assert_eq!(cli.ok("ps -a -q"), "");

    let id = cli.ok("create -i --name echo --cidfile id IMAGE sh -c cat; exit 3");
    assert_eq!(fs::read_to_string(cli.path("id")).unwrap(), id);
    cli.fails("run --cidfile id IMAGE", 125, "container ID file found");
    assert_eq!(
        cli.run("start -a -i echo", "again"),
        (3, "again".into(), String::new())
    );
    assert_eq!(cli.ok("wait echo"), "3");
    cli.fails("attach echo", 1, "stopped container");
}

fn a_container_is_inspected_and_changed(cli: &Cli) {
    cli.ok("network create own");
    cli.ok("run -d --name first -p 127.0.0.1:8000-8001:80 IMAGE sleep 1000");
    cli.ok("rename first web");
    cli.ok("network connect --alias www own web");
    let format = "{{.NetworkSettings.Networks.own.Aliases}}{{if(.State.Health)}}!{{end}}";
    assert_eq!(cli.ok(&format!("inspect -f {format} web")), "[www]");
    cli.ok("network disconnect own web");
    assert_eq!(cli.ok("inspect -f {{.Driver}} own"), "bridge");
    cli.fails("inspect --type image web", 1, "No such image");
    assert!(cli.ok("port web").starts_with("80/tcp -> 127.0.0.1:800"));
    assert!(cli.ok("top web").contains("sleep 1000"));
    let id = cli.ok("container inspect -f {{.ID}} web");
    let stats = cli.ok("stats --no-stream --no-trunc --format {{.ID}},{{.PIDs}}");
    assert_eq!(stats, format!("{id},1"));
    assert_eq!(
        cli.run("exec -i web sh -c cat; exit 4", "x"),
        (4, "x".into(), String::new())
    );
    for (command, state) in [
        ("pause", "paused"),
        ("unpause", "running"),
        ("restart -t 0", "running"),
    ] {
        assert_eq!(cli.ok(&format!("{command} web")), "web");
        assert_eq!(
            cli.ok(&format!("ps -f status={state} --format {{{{.Names}}}}")),
            "web"
        );
    }
    cli.ok("update -m 64m --memory-swap 64m web");
    assert_eq!(cli.ok("inspect -f {{.HostConfig.Memory}} web"), "67108864");
}

fn files_are_copied(cli: &Cli) {
    fs::create_dir(cli.path("tree")).unwrap();
    fs::write(cli.path("tree/file"), "text").unwrap();
    symlink("file", cli.path("tree/link")).unwrap();
    cli.ok("cp tree web:/in");
    cli.ok("cp -L tree/link web:/in/copy");
    assert!(cli.ok("diff web").contains("A /in/copy"));
    for line in [
        "cp web:/in out",
        "cp web:/in/. out",
        "cp -L web:/in/link out/second",
    ] {
        cli.ok(line);
    }
    for (name, is_link) in [
        ("file", false),
        ("link", true),
        ("copy", false),
        ("second", false),
    ] {
        let path = cli.path("out").join(name);
        assert_eq!(
            (&*fs::read_to_string(&path).unwrap(), path.is_symlink()),
            ("text", is_link)
        );
    }
    assert_eq!(fs::read_dir(cli.path("out")).unwrap().count(), 4);
    cli.fails("cp web:/missing out", 1, "Could not find the file");
    cli.fails("cp tree web:/in/file", 1, "cannot copy directory");
}

fn images_are_made_and_moved(cli: &Cli) {
    let id = cli.ok("commit -m why web made");
    let pushed = format!("{}/made:1", cli.0.registry());
    cli.ok(&format!("tag made {pushed}"));
    assert_eq!(cli.ok(&format!("push -q {pushed}")), pushed);
    cli.ok("save -o made.tar made");
    cli.ok(&format!("rmi made {pushed}"));
    assert_eq!(cli.ok("load -i made.tar"), "Loaded image: made:latest");
    let steps = cli.ok("history --no-trunc --human=false --format {{.ID}},{{.Comment}} made");
    assert!(steps.starts_with(&format!("{id},why")), "{steps}");
    cli.ok("export -o web.tar web");
    cli.ok("import web.tar flat:1");
    assert_eq!(cli.ok("run --rm flat:1 /bin/cat /in/copy"), "text");
}

fn a_terminal_is_resized_left_and_restored(cli: &Cli) {
    let mut pty = Pty::open().unwrap();
    let script = "while read line; do busybox stty size; [ x$line = xend ] && exit 5; done";
    let line = format!("run -it --name shell --detach-keys ctrl-x,y IMAGE sh -c {script}");
    let client = pty.spawn(&mut cli.command(&line)).unwrap();
    pty.until_shown("\r", "30 100\r\n").unwrap();
    pty.stty(&["rows", "40", "cols", "120"]).unwrap();
    signal(&client, Signal::SIGWINCH);
    pty.until_shown("\r", "40 120\r\n").unwrap();
    pty.press("\x18y").unwrap();
    assert_eq!((ended(client).0, pty.is_raw()), (0, false));

    let client = pty.spawn(&mut cli.command("attach shell")).unwrap();
    signal(&client, Signal::SIGTERM);
    assert_eq!((ended(client).0, pty.is_raw()), (143, false));

    let client = pty.spawn(&mut cli.command("attach shell")).unwrap();
    pty.press("end\r").unwrap();
    assert_eq!((ended(client).0, pty.is_raw()), (5, false));
}

fn signals_reach_the_container(cli: &Cli) {
    let attached = |line: &str| {
        let mut client = cli.command(line).stdout(Stdio::piped()).spawn().unwrap();
        let mut output = BufReader::new(client.stdout.as_mut().unwrap());
        assert_ne!(output.skip_until(b'\n').unwrap(), 0);
        signal(&client, Signal::SIGINT);
        ended(client).0
    };
    let script = "trap 'exit 9' INT; while sleep 0.1; do echo on; done";
    assert_eq!(
        attached(&format!(
            "run --name trap --sig-proxy=false IMAGE sh -c {script}"
        )),
        130
    );
    assert_eq!(attached("attach --no-stdin trap"), 9);
}

#[test]
fn our_client_builds_an_image() {
    let cli = Cli::start(true);
    cli.ok("pull IMAGE");
    let from = format!("FROM {}\n", cli.0.web_image());
    let dockerfile = format!("{from}ARG WORD\nCOPY . /app\nRUN echo $WORD > /app/word\n");
    for (name, text) in [
        ("Dockerfile", &*dockerfile),
        (".dockerignore", "*\n!kept"),
        ("kept", ""),
        ("secret", ""),
    ] {
        fs::write(cli.path(name), text).unwrap();
    }
    let id = cli.ok("build -q -t app --build-arg WORD=hi --compress --iidfile id .");
    assert_eq!(fs::read_to_string(cli.path("id")).unwrap(), id);
    assert_eq!(cli.ok("image inspect -f {{.ID}} app"), id);
    assert_eq!(
        cli.ok("run --rm app sh -c ls -A /app; cat /app/word"),
        "kept\nword\nhi"
    );
    let (code, out, err) = cli.run("build -", &format!("{from}RUN echo $((6*7)); exit 3"));
    assert!(
        code != 0 && out.contains("42") && err.contains("exit 3"),
        "{out}{err}"
    );
    cli.fails("build --secret id=x .", 125, "use \"buildx build\"");
    assert!(
        cli.ok("builder prune -a -f")
            .contains("Deleted build cache objects:")
    );
}
