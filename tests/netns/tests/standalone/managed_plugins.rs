//! `docker plugin`, with Docker's client and ours. The plugin that works is Debian's rclone.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use swarm_testkit::{
    lab::{Lab, Plan, find_binary},
    wait,
};
use swarm_tests_netns::CONVERGE_TIMEOUT;

/// Runs a shell line in the lab's directory. `ours` is our client, and `$R` the registry.
fn try_sh(lab: &Lab, line: &str) -> anyhow::Result<String> {
    let (docker, ours) = (lab.host(1).docker_command(), lab.host(1).swarm_command());
    let words = std::iter::once(ours.get_program()).chain(ours.get_args());
    let words: Vec<_> = words.map(|word| format!("'{}'", word.display())).collect();
    let script = format!(
        "ours() {{ {} \"$@\"; }}; {{ {line}; }} 2>&1",
        words.join(" ")
    );
    let mut shell = Command::new("bash");
    shell.args(["-eo", "pipefail", "-c", &script]);
    let variables = docker.get_envs().chain(ours.get_envs());
    shell.envs(variables.filter_map(|(name, value)| Some((name, value?))));
    shell.env("R", lab.registry()).env("WEB", lab.web_image());
    let output = shell.current_dir(lab.directory()).output()?;
    let text = String::from_utf8(output.stdout)?;
    ensure!(output.status.success(), "{line}: {text}");
    Ok(text.trim().to_owned())
}

#[track_caller]
fn sh(lab: &Lab, line: &str) -> String {
    match try_sh(lab, line) {
        Ok(text) => text,
        Err(error) => panic!("{error}\n{}", lab.host(1).log_tail()),
    }
}

#[track_caller]
fn prints(lab: &Lab, line: &str, part: &str) {
    let text = sh(lab, line);
    assert!(text.contains(part), "{line}: {text}");
}

#[track_caller]
fn eventually(lab: &Lab, line: &str) -> String {
    match wait::until(line, CONVERGE_TIMEOUT, || try_sh(lab, line)) {
        Ok(text) => text,
        Err(error) => panic!("{error:#}\n{}", lab.host(1).log_tail()),
    }
}

/// A lab whose directory `plugin` has these binaries of the machine, with their libraries.
fn lab(binaries: &[&str]) -> Lab {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    sh(&lab, "mkdir -p plugin/rootfs/bin");
    for name in binaries {
        let path = find_binary(name).unwrap().display().to_string();
        sh(&lab, &format!("cp -L {path} plugin/rootfs/bin/{name}"));
        let libraries = format!("$(ldd {path} | grep -o '/[^ ]* ')");
        sh(&lab, &format!("cp -L --parents {libraries} plugin/rootfs"));
    }
    lab
}

fn configure(lab: &Lab, config: &Value) {
    fs::write(
        lab.directory().join("plugin/config.json"),
        config.to_string(),
    )
    .unwrap();
}

/// The processes of plugins.
fn pids(lab: &Lab) -> Vec<String> {
    let namespace = format!("{}-plugins", lab.host(1).containerd_namespace());
    let tasks = lab
        .ctr(&["--namespace", &namespace, "tasks", "list"])
        .unwrap();
    let running = tasks.lines().filter(|row| row.contains("RUNNING"));
    let pids = running.filter_map(|row| row.split_whitespace().nth(1));
    pids.map(str::to_owned).collect()
}

/// Returns the next process of the only plugin.
#[track_caller]
fn kill_until_restarted(lab: &Lab, pid: &str) -> String {
    sh(lab, &format!("kill -9 {pid}"));
    let next = wait::until("the plugin's restart", CONVERGE_TIMEOUT, || {
        let next = pids(lab).into_iter().find(|other| other != pid);
        next.context("it does not run")
    });
    next.unwrap_or_else(|error| panic!("{error:#}\n{}", lab.host(1).log_tail()))
}

#[track_caller]
fn assert_nothing_is_left(lab: &Lab) {
    let directory = lab.host(1).state_dir().join("plugins");
    let found = sh(lab, &format!("find {} -mindepth 1", directory.display()));
    assert_eq!(Path::new(&found), directory.join("tmp"));
    let namespace = format!("{}-plugins", lab.host(1).containerd_namespace());
    let containers = lab.ctr(&["--namespace", &namespace, "containers", "list", "-q"]);
    assert_eq!(containers.unwrap().trim(), "");
}

/// Makes rclone a plugin, pushes it, and installs it from the registry.
fn install_rclone() -> Lab {
    let lab = lab(&["rclone", "fusermount3", "fusermount", "sh", "sed"]);
    // rclone 1.60 hangs at its start if its state file lists a mount.
    let start = r#"sed -i 's/"mounts":\[[^]]*\]/"mounts":[]/g' /data/cache/docker-plugin.state
        exec rclone serve docker"#;
    let config = json!({
        "description": "rclone",
        "entrypoint": ["/bin/sh", "-c", start],
        "env": [
            {"name": "RCLONE_BASE_DIR", "value": "/mnt"},
            {"name": "RCLONE_CACHE_DIR", "value": "/data/cache"},
            {"name": "RCLONE_CONFIG", "value": "/data/rclone.conf"},
        ],
        "interface": {"socket": "rclone.sock", "types": ["docker.volumedriver/1.0"]},
        "linux": {"capabilities": ["CAP_SYS_ADMIN"], "devices": [{"path": "/dev/fuse"}]},
        // The first is optional, as the keys of sshfs are.
        "mounts": [{
            "name": "sshkey", "source": "", "settable": ["source"], "destination": "/root/.ssh",
            "type": "bind", "options": ["rbind"],
        }, {
            "name": "data", "settable": ["source"], "source": "/nowhere", "destination": "/data",
            "type": "bind", "options": ["rbind"],
        }],
        "propagatedMount": "/mnt",
    });
    configure(&lab, &config);
    sh(&lab, "mkdir -p data/files; docker pull $WEB");
    sh(&lab, "docker plugin create $R/rclone plugin");
    prints(
        &lab,
        "docker plugin push $R/rclone",
        "latest: digest: sha256:",
    );
    sh(&lab, "docker plugin rm $R/rclone");
    let install = "docker plugin install --alias rclone $R/rclone data.source=$PWD/data";
    let shown = " - mount: [/nowhere]\n - device: [/dev/fuse]\n - capabilities: [CAP_SYS_ADMIN]\n";
    prints(&lab, &format!("! {install} <<<n"), shown);
    prints(&lab, &format!("{install} <<<y"), "Installed plugin");
    lab
}

#[test]
fn a_managed_plugin_outlives_the_agent_and_is_back_after_a_crash_and_a_power_cut() {
    let mut lab = install_rclone();
    let events = "docker events --since 0 --until $(date +%s.%N) -f plugin=rclone:latest";
    let events = sh(&lab, &format!("{events} --format '{{{{.Action}}}}'"));
    assert_eq!(events, "pull\nenable");
    sh(
        &lab,
        "docker volume create -d rclone -o remote=/data/files files",
    );
    let run = "docker run -d --name keeper --restart always --stop-timeout 0 --network none";
    sh(&lab, &format!("{run} -v files:/files $WEB sleep 1000"));
    sh(&lab, "docker exec keeper sh -c 'echo one >/files/a'");
    eventually(&lab, "grep one data/files/a");
    prints(&lab, "! docker plugin disable rclone", "is in use");
    prints(&lab, "! docker plugin rm rclone", "is in use");
    sh(&lab, "docker system prune -af");
    let counted = "docker ps -aq | wc -l; docker images -aq | wc -l";
    assert_eq!(sh(&lab, counted), "1\n1");

    let first = pids(&lab);
    assert_eq!(first.len(), 1);
    lab.host_mut(1).kill_agent().unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    let append = "docker exec keeper sh -c 'echo two >/files/b; cat /files/a'";
    assert_eq!(sh(&lab, append), "one");
    eventually(&lab, "grep two data/files/b");
    assert_eq!(pids(&lab), first);

    let second = kill_until_restarted(&lab, &first[0]);
    // A shim that is stopped does not report the exit.
    let shim = format!("$(awk '/^PPid/ {{print $2}}' /proc/{second}/status)");
    eventually(&lab, "docker volume inspect files");
    sh(&lab, &format!("kill -STOP {shim}"));
    kill_until_restarted(&lab, &second);
    // As in Docker, a container has to be restarted to get a new mount of FUSE.
    let read = "docker exec keeper cat /files/a /files/b";
    eventually(&lab, "docker volume inspect files && docker restart keeper");
    assert_eq!(sh(&lab, read), "one\ntwo");

    lab.cut_power().unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    assert_eq!(eventually(&lab, read), "one\ntwo");

    let state = lab.host(1).state_dir();
    let kept = format!("{}/plugins/*/propagated-mount", state.display());
    sh(
        &lab,
        &format!("docker rm -f keeper; cd {kept}; echo kept >own"),
    );
    sh(&lab, "ours plugin disable -f rclone");
    assert_eq!(pids(&lab), [""; 0]);
    prints(&lab, "! docker run -v files:/files $WEB true", "disabled");
    sh(&lab, "docker plugin upgrade --grant-all-permissions rclone");
    sh(&lab, "ours plugin enable --timeout 60 rclone");
    assert_eq!(sh(&lab, &format!("cat {kept}/own")), "kept");
    let read = "docker run --rm --network none -v files:/files $WEB cat /files/a";
    assert_eq!(sh(&lab, read), "one");

    sh(&lab, "docker volume rm files; docker plugin rm -f rclone");
    assert_nothing_is_left(&lab);
    assert_eq!(sh(&lab, "cat data/files/a"), "one");
}

#[test]
fn our_client_manages_plugins_and_a_failure_leaves_nothing_half_done() {
    let lab = lab(&["sh"]);
    let mut config = json!({
        "Description": "A plugin whose description is too long for a table",
        "Entrypoint": ["/bin/sh", "-c", "echo word: $WORD; exit 3"],
        "Env": [{"Name": "WORD", "Settable": ["value"], "Value": "old"}],
        "Interface": {"Socket": "a.sock", "Types": ["docker.volumedriver/1.0"]},
        "PidHost": true,
    });
    configure(&lab, &config);
    sh(&lab, "ours plugin create --compress $R/a:1 plugin");
    prints(&lab, "! ours plugin create $R/a:1 plugin", "already exists");
    config["Interface"]["Types"][0] = json!("docker.authz/1.0");
    config["IpcHost"] = json!(true);
    configure(&lab, &config);
    sh(&lab, "ours plugin create $R/a:2 plugin");
    sh(&lab, "ours plugin push $R/a:1; ours plugin push $R/a:2");
    sh(&lab, "ours plugin rm $R/a:1 $R/a:2; rm -r plugin/rootfs");

    let install = "ours plugin install --grant-all-permissions";
    for (line, expected) in [
        ("docker plugin create b plugin", "needs a directory rootfs"),
        (
            "ours plugin install $R/a:1 <<<n",
            " - host pid namespace: [true]",
        ),
        (
            &format!("{install} $R/a:1"),
            "it has exited with the code 3",
        ),
        (&format!("{install} $R/a:1 OTHER=1"), "\"OTHER\" not found"),
        (
            &format!("{install} $R/a:2"),
            "docker.authz/1.0 are not supported",
        ),
        (&format!("{install} $R/a:3"), "manifest unknown"),
        (&format!("{install} $WEB"), "is not a plugin"),
        ("docker pull $R/a:1", "plugin"),
    ] {
        prints(&lab, &format!("! {line}"), expected);
        assert_nothing_is_left(&lab);
    }

    sh(
        &lab,
        &format!("{install} --alias a --disable $R/a:1 WORD=x"),
    );
    sh(&lab, "ours plugin set a WORD=new");
    prints(&lab, "! ours plugin enable a", "plugin.log");
    let state = lab.host(1).state_dir();
    let log = format!("{}/plugins/*/plugin.log", state.display());
    eventually(&lab, &format!("grep 'word: new' {log}"));
    for line in [
        "plugin ls",
        "plugin ls --no-trunc -f enabled=false",
        "plugin ls -q -f capability=authz",
        "plugin inspect -f '{{.Name}} {{.Enabled}} {{.Settings.Env}}' a",
        "inspect -f '{{.Name}}' a",
    ] {
        let [ours, dockers] = ["ours", "docker"].map(|it| sh(&lab, &format!("{it} {line}")));
        assert_eq!(ours, dockers);
    }

    let shown = "docker plugin inspect -f '{{.Config.IpcHost}} {{.Settings.Env}}' a";
    let upgrade = "ours plugin upgrade --skip-remote-check a";
    prints(&lab, "! ours plugin upgrade a $R/a:2 <<<n", "cancelled");
    prints(
        &lab,
        &format!("! {upgrade} $R/a:2 <<<n"),
        "Permission denied",
    );
    prints(&lab, &format!("! {upgrade} $R/a:3"), "manifest unknown");
    assert_eq!(sh(&lab, shown), "false [WORD=new]");
    prints(&lab, &format!("{upgrade} $R/a:2 <<<y"), "Upgraded plugin");
    assert_eq!(sh(&lab, shown), "true [WORD=new]");
    sh(&lab, "ours plugin rm --force a");
    assert_nothing_is_left(&lab);
}
