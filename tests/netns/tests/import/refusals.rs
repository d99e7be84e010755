//! What an import refuses, before it has changed anything.

use std::fs;

use swarm_testkit::netns::run;
use swarm_tests_netns::run_with_stdin;

use super::{Both, OLD, assert_says};

/// Each refusal is provoked with a file of dockerd's, which reads it only at its start.
fn with_damaged_files(both: &Both) {
    let swarm = both.daemons[0].directory.join("data/swarm");
    let refused_with = |path: &std::path::Path, change: &dyn Fn(&mut Vec<u8>), reason| {
        let intact = fs::read(path).unwrap();
        let mut changed = intact.clone();
        change(&mut changed);
        fs::write(path, changed).unwrap();
        assert_says(&both.refused("--all"), &[reason]);
        fs::write(path, intact).unwrap();
    };
    let key = swarm.join("certificates/swarm-node.key");
    let header = |bytes: &[u8]| String::from_utf8_lossy(bytes).find("raft-dek: ").unwrap() + 10;
    let other_key = |bytes: &mut Vec<u8>| {
        let at = header(bytes) + 20;
        bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
    };
    refused_with(&key, &other_key, "the unlock key");
    // In base64, the second byte is the algorithm: 1 becomes 2.
    let fernet = |bytes: &mut Vec<u8>| {
        let at = header(bytes) + 2;
        bytes[at] = b'I';
    };
    refused_with(&key, &fernet, "FIPS");
    let snapshots = fs::read_dir(swarm.join("raft/snap-v3-encrypted")).unwrap();
    let newest = snapshots.map(|entry| entry.unwrap().path()).max().unwrap();
    refused_with(&newest, &|bytes| bytes[100] ^= 1, ".snap is damaged");
}

#[test]
fn nothing_changes_before_a_refusal() {
    let both = Both::up(&[OLD]);
    let host = both.host(1);
    both.docker_with_stdin("secret create token -", "of Docker");
    both.docker(1, "swarm update --autolock");
    both.docker(1, "network create --driver overlay shared");
    let image = both.swarm.lab.web_image();
    for flags in [
        "--name app --network shared --secret token --mount src=data,dst=/data",
        "--name proxy --network shared --publish 8080:80",
        "--name plugged --replicas 0 --mount src=ebs,dst=/data,volume-driver=rexray",
    ] {
        both.docker(1, &format!("service create --detach {flags} {image}"));
    }
    let running = ["app=1/1", "plugged=0/0", "proxy=1/1"];
    both.until_docker_runs(&running);
    let data = both.docker(1, "volume inspect --format {{.Mountpoint}} data");
    fs::write(format!("{data}/big"), vec![1; 4 << 20]).unwrap();
    let before = both.objects();
    let pair = "--service app --service proxy";

    with_damaged_files(&both);
    for (flags, reason) in [
        ("--all", "it needs the plugin rexray"),
        ("--dry-run", "service plugged"),
        (
            "--service app",
            "shares the network shared with proxy: add --service proxy",
        ),
        ("--stack nothing", "Docker has no stack nothing"),
        ("--undo", "--undo needs"),
    ] {
        assert_says(&both.refused(flags), &[reason]);
    }
    let volumes = host.state_dir().join("containers/volumes");
    let small = ["-t", "tmpfs", "-o", "size=1m", "small"];
    run(std::process::Command::new("mount")
        .args(small)
        .arg(&volumes))
    .unwrap();
    assert_says(&both.refused(pair), &["node host1: too little disk space"]);
    run(std::process::Command::new("umount").arg(&volumes)).unwrap();
    assert_eq!(both.objects(), before);

    let words = ["secret", "create", "token", "-"];
    run_with_stdin(host.swarm_command(), &words, "of ours").unwrap();
    both.ours("volume create data");
    both.ours(&format!(
        "service create --detach --replicas 0 --name taken --publish 8080:80 {image}"
    ));
    assert_says(
        &both.refused(pair),
        &[
            "another volume of this name",
            "port '8080' is already in use",
        ],
    );
    both.ours("volume rm data");
    both.ours("service rm taken");
    let before = both.objects();
    assert_says(
        &both.refused(pair),
        &["secret token: this swarm has one of that name with another value"],
    );
    assert_eq!(both.objects(), before);
    both.until_docker_runs(&running);
}
