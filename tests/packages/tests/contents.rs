//! What the packages install.

use std::process::Command;

use crate::{
    root::{Format, Root},
    run,
};

/// `MODE PATH` of the package's files, which all have "swarm" in their path.
fn files(root: &Root) -> Vec<String> {
    let mut find = Command::new("find");
    find.current_dir(root.path(""))
        .args(["etc", "usr", "-type", "f", "-path", "*swarm*"]);
    let listed = run(find.args(["-printf", "%m %p\n"]));
    let mut files: Vec<_> = listed.lines().map(str::to_owned).collect();
    files.sort();
    files
}

fn installed(format: Format) -> Root {
    let root = Root::new(format);
    root.install();
    root
}

#[test]
fn every_format_installs_the_same_files() {
    let all = files(&installed(Format::Deb));
    assert_eq!(files(&installed(Format::Rpm)), all);
    assert_eq!(files(&installed(Format::Tarball)), all);
    for expected in [
        "644 etc/default/swarm-agent",
        "644 etc/fail2ban/action.d/swarm.conf",
        "644 usr/lib/NetworkManager/conf.d/swarm.conf",
        "644 usr/lib/systemd/network/10-swarm.network",
        "644 usr/lib/systemd/system/swarm-agent.service",
        "644 usr/lib/systemd/system/swarm-agent.socket",
        "644 usr/lib/sysusers.d/swarm.conf",
        "644 usr/share/bash-completion/completions/swarm-manager",
        "644 usr/share/doc/swarm/LICENSE-MIT",
        "644 usr/share/fish/vendor_completions.d/swarm-manager.fish",
        "644 usr/share/swarm/ui/index.html",
        "644 usr/share/swarm/ui/index.html.gz",
        "644 usr/share/zsh/vendor-completions/_swarm-manager",
        "755 usr/bin/swarm-agent",
        "755 usr/bin/swarm-manager",
    ] {
        assert!(
            all.iter().any(|file| file == expected),
            "{expected}: {all:#?}"
        );
    }
}

#[test]
fn the_installed_page_has_every_file_that_it_names() {
    let root = installed(Format::Deb);
    let page = root.read("usr/share/swarm/ui/index.html");
    let named: Vec<_> = page
        .split('"')
        .filter(|it| it.contains("assets/"))
        .collect();
    assert!(named.len() >= 2, "{page}");
    for file in named {
        assert!(root.has(&format!("usr/share/swarm/ui/{file}")), "{file}");
    }
}

#[test]
fn the_packages_depend_on_containerd_and_the_c_library() {
    let deb = run(Command::new("dpkg-deb")
        .arg("--field")
        .arg(Format::Deb.file()));
    for expected in [
        "libc6 (>= 2.",
        "containerd (>= 1.6) | containerd.io",
        "Recommends: apparmor",
    ] {
        assert!(deb.contains(expected), "{expected}: {deb}");
    }
    let root = Root::new(Format::Rpm);
    let mut rpm = Command::new("rpm");
    rpm.arg("--dbpath").arg(root.path("var/lib/rpm"));
    let rpm = run(rpm
        .args(["--query", "--requires", "--package"])
        .arg(Format::Rpm.file()));
    for expected in ["libc.so.6(GLIBC_2.", "(containerd >= 1.6 or containerd.io"] {
        assert!(rpm.contains(expected), "{expected}: {rpm}");
    }
}

#[test]
fn the_man_pages_are_valid_and_describe_subcommands_with_their_options() {
    let root = installed(Format::Deb);
    for (page, expected) in [
        (
            "man8/swarm-agent.8",
            ["SWARM_STATE_DIR", "swarm-agent datapath flows", "--follow"],
        ),
        (
            "man1/swarm-manager.1",
            ["swarm-manager service create", "--replicas", "--repair"],
        ),
    ] {
        let render = r#"zcat "$0" | groff -man -ww -Tascii -P-cbou -rLL=200n"#;
        let page = root.path(&format!("usr/share/man/{page}.gz"));
        let output = Command::new("sh")
            .args(["-c", render])
            .arg(page)
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stderr), "");
        let text = String::from_utf8_lossy(&output.stdout);
        for words in expected {
            assert!(text.contains(words), "{words}: {text}");
        }
    }
}

#[test]
fn the_links_of_the_installed_manual_lead_to_installed_files() {
    let root = installed(Format::Deb);
    let mut find = Command::new("find");
    let pages = run(find
        .current_dir(root.path(""))
        .args(["usr/share/doc", "-name", "*.md"]));
    let mut links = Vec::new();
    for page in pages.lines() {
        let text = root.read(page);
        let targets = text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split([')', '#']).next());
        let local = targets.filter(|target| !target.contains("://"));
        links.extend(local.map(|target| root.path(page).parent().unwrap().join(target)));
    }
    assert!(links.len() > 10, "{links:?}");
    links.retain(|target| !target.exists());
    assert!(links.is_empty(), "{links:#?}");
}

#[test]
fn the_notices_have_the_licence_of_each_linked_crate_and_of_no_other() {
    let notices = installed(Format::Deb).read("usr/share/doc/swarm/THIRD-PARTY-NOTICES");
    let sections: Vec<_> = notices.split(&"=".repeat(80)).collect();
    for (name, licence) in [
        ("wireguard-control", "GNU LESSER GENERAL PUBLIC LICENSE"),
        ("gotatun", "Mozilla Public License Version 2.0"),
        ("curve25519-dalek", "Redistributions in binary form"),
        ("aya-ebpf", "Permission is hereby granted"),
        ("redb", "Apache License"),
        ("preact", "Jason Miller"),
        ("@xterm/xterm", "The xterm.js authors"),
        ("@dagrejs/graphlib", "Permission is hereby granted"),
    ] {
        let is_it = |it: &&str| it.contains(&format!("\n{name} v")) && it.contains(licence);
        assert!(sections.iter().any(is_it), "{name}");
    }
    assert!(!notices.contains("\nproptest v") && !notices.contains("\nesbuild v"));
}

#[test]
fn the_checksums_cover_every_format() {
    let mut check = Command::new("sha256sum");
    check.current_dir(Format::Deb.file().parent().unwrap());
    let checked = run(check.args(["--check", "SHA256SUMS"]));
    for ending in [".deb", ".rpm", ".tar.gz", ".oci.tar"] {
        assert!(checked.contains(&format!("{ending}: OK")), "{checked}");
    }
}
