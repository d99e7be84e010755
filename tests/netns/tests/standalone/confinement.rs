//! What a process finds inside its container, beside a real dockerd: IDs, groups, capabilities,
//! mounts, devices, masked paths and limits.

use std::{collections::BTreeSet, fs, os::unix::fs::symlink, path::Path};

use swarm_testkit::lab::{Dockerd, Host, Lab, Layer, Plan, Start, busybox, write_script};

const PROBE: &str = r#"#!/bin/sh
b=busybox
$b grep -E '^(Uid|Gid|Cap|NoNewPrivs|Seccomp:|Umask)' /proc/self/status
echo groups $(id -G | tr ' ' '\n' | $b sort -nu)
echo home $HOME
$b awk '{for (i = 7; $i != "-"; i++); print "mount", $5, $6, $(i + 1)}' /proc/self/mountinfo
$b stat -c 'entry %n %F %a %u:%g %t,%T' /dev /dev/* /proc /sys /etc /.dockerenv
$b stat -c 'name file %n %A' /etc/hostname /etc/hosts /etc/mtab /etc/resolv.conf
$b sed 's/^/limit /' /proc/self/limits
echo oom $(cat /proc/self/oom_score_adj)
$b mknod /dev/shm/disk b 7 0 2>/dev/null && $b head -c 0 /dev/shm/disk 2>/dev/null && echo disk opens
$b unshare -U true 2>/dev/null && echo user namespace
exit 0
"#;

/// An image, and the options of `run`.
const ROWS: [(&str, &str); 16] = [
    ("plain", ""),
    ("plain", "--user web"),
    ("plain", "--user web:staff --group-add 77"),
    ("plain", "--user 4711"),
    ("plain", "--cap-drop ALL --cap-add NET_BIND_SERVICE"),
    ("plain", "--cap-add SYS_ADMIN"),
    ("plain", "--user web --cap-add NET_ADMIN"),
    ("plain", "--security-opt no-new-privileges"),
    ("plain", "--security-opt seccomp=unconfined"),
    ("plain", "--read-only --tmpfs /run --shm-size 1m"),
    (
        "plain",
        "--ulimit nofile=100:200 --ulimit core=0 --oom-score-adj 7",
    ),
    ("plain", "--device /dev/zero:/dev/other:r -v /data"),
    ("numbers", "--user 1000:1000"),
    ("numbers", "--user 1000"),
    ("links", "--tmpfs /run"),
    ("links", "--user web --read-only"),
];

/// Docker has masked these since 28.0, after the release that is compared.
const NEWER_MASKS: [&str; 2] = ["mount /proc/interrupts ", "/thermal_throttle "];

fn push(lab: &Lab, name: &str, change: fn(&Path)) {
    let root = lab.directory().join(name);
    busybox(&root).unwrap();
    write_script(&root, "bin/probe", PROBE).unwrap();
    let passwd = "root:x:0:0::/root:/bin/sh\nweb:x:33:44::/srv:/bin/sh\n";
    fs::write(root.join("etc/passwd"), passwd).unwrap();
    let group = "root:x:0:\nwheel:x:10:root,web\nstaff:x:50:\n";
    fs::write(root.join("etc/group"), group).unwrap();
    change(&root);
    let start = Start {
        command: &["/bin/probe"],
        environment: &["PATH=/bin"],
        user: "",
    };
    lab.push(name, &Layer::of(&root).unwrap(), &start).unwrap();
}

fn with_numbers_as_names(root: &Path) {
    fs::write(root.join("etc/passwd"), "1000:x:0:0::/:/bin/sh\n").unwrap();
}

fn with_links_as_mount_points(root: &Path) {
    for name in ["dev", "proc", "sys"] {
        fs::remove_dir(root.join(name)).unwrap();
        symlink("/tmp", root.join(name)).unwrap();
    }
    for name in ["hostname", "hosts", "resolv.conf"] {
        symlink(format!("../run/{name}"), root.join("etc").join(name)).unwrap();
    }
}

fn facts(host: &Host, image: &str, options: &str) -> BTreeSet<String> {
    let words = format!("run --rm --network none {options} {image}");
    let printed = host.docker(&words.split_whitespace().collect::<Vec<_>>());
    let printed = printed.unwrap_or_else(|error| format!("{error:#}"));
    let lines = printed.lines();
    let lines = lines.filter(|line| !NEWER_MASKS.iter().any(|it| line.contains(it)));
    lines
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
        .collect()
}

#[test]
fn a_process_is_confined_as_under_dockerd() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    let _dockerd = Dockerd::start(lab.host(2), Path::new("dockerd-new"), lab.registry()).unwrap();
    push(&lab, "plain", |_| ());
    push(&lab, "numbers", with_numbers_as_names);
    push(&lab, "links", with_links_as_mount_points);
    let mut differences = Vec::new();
    for (name, options) in ROWS {
        let image = format!("{}/{name}", lab.registry());
        let [ours, dockers] = [1, 2].map(|host| facts(lab.host(host), &image, options));
        assert!(
            dockers.iter().any(|it| it.starts_with("oom")),
            "{dockers:?}"
        );
        let row = |side, fact| format!("{name} {options}: only {side}: {fact}");
        differences.extend(ours.difference(&dockers).map(|it| row("ours", it)));
        differences.extend(dockers.difference(&ours).map(|it| row("Docker", it)));
    }
    // Beside runc 1.1, dockerd gives this process root's group, so it is no reference.
    push(&lab, "groups", |root| {
        fs::write(root.join("etc/group"), "1000:x:0:\n").unwrap();
    });
    let found = facts(
        lab.host(1),
        &format!("{}/groups", lab.registry()),
        "--user 1:1000",
    );
    assert!(found.contains("groups 1000"), "{found:?}");
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
