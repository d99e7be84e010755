//! Installation, upgrade and removal.

use std::fs;

use crate::root::{Format, Root};

const USERS: &str = "systemd-sysusers swarm.conf";
const RELOAD: &str = "systemctl daemon-reload";
const ENABLE: &str = "systemctl enable swarm-agent.socket swarm-agent.service";
const START: &str = "systemctl start swarm-agent.socket swarm-agent.service";
const STOP: &str = "systemctl stop swarm-agent.socket swarm-agent.service";
const DISABLE: &str = "systemctl disable swarm-agent.socket swarm-agent.service";
const START_AGENT: &str = "systemctl start swarm-agent.service";

const OPTIONS: &str = "etc/default/swarm-agent";
const VOLUME: &str = "var/lib/swarm/containers/volumes/db/_data/table";

/// Makes the root a node with a volume. Its agent records its call, and exits with this code.
fn join(root: &Root, exit_code: u8) {
    root.write("var/lib/swarm/node.json", "{}");
    root.write(VOLUME, "rows");
    root.write("run/other/netns/task", "");
    root.write(
        OPTIONS,
        "# A comment\nSWARM_HOSTNAME=a b\nSWARM_RUN_DIR=\"/run/other\"",
    );
    let record = r#"echo "swarm-agent $* in $SWARM_RUN_DIR" >> /calls"#;
    root.script(
        "usr/bin/swarm-agent",
        &format!("{record}; exit {exit_code}"),
    );
}

fn installs_upgrades_and_removes(format: Format) -> Root {
    let root = Root::with_systemd(format);
    root.install();
    assert_eq!(root.calls(), [USERS, RELOAD, ENABLE, START]);

    root.write(OPTIONS, "SWARM_LOG=debug\n");
    root.install();
    let restart = "systemctl try-restart swarm-agent.service";
    assert_eq!(root.calls(), [USERS, RELOAD, restart]);
    assert_eq!(root.read(OPTIONS), "SWARM_LOG=debug\n");

    let shutdown = "swarm-agent shutdown in /run/other";
    join(&root, 1);
    let refused = root.remove(&[]);
    let reason = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && reason.contains("nothing is removed"),
        "{reason}"
    );
    assert_eq!(root.calls(), [START_AGENT, shutdown]);
    assert!(root.has("usr/bin/swarm-manager"));

    join(&root, 0);
    assert!(root.remove(&[]).status.success());
    assert_eq!(root.calls(), [START_AGENT, shutdown, STOP, DISABLE, RELOAD]);
    for gone in [
        "usr/bin/docker",
        "usr/bin/swarm-agent",
        "usr/libexec/swarm",
        "usr/share/doc/swarm",
        "usr/share/swarm",
    ] {
        assert!(!root.has(gone), "{gone}");
    }
    assert_eq!(root.read(VOLUME), "rows");

    root.install();
    assert_eq!(root.calls(), [USERS, RELOAD, ENABLE, START]);
    root
}

#[test]
fn the_deb_is_installed_upgraded_removed_and_purged_and_volumes_stay() {
    let root = installs_upgrades_and_removes(Format::Deb);
    join(&root, 1);
    assert!(root.remove(&[("SWARM_FORCE_REMOVE", "1")]).status.success());
    root.purge();
    assert!(!root.has(OPTIONS));
    assert_eq!(root.read(VOLUME), "rows");
}

#[test]
fn the_rpm_is_installed_upgraded_and_removed_and_volumes_stay() {
    installs_upgrades_and_removes(Format::Rpm);
}

#[test]
fn the_tarball_is_installed_upgraded_and_removed_and_volumes_stay() {
    installs_upgrades_and_removes(Format::Tarball);
}

#[test]
fn in_a_chroot_the_units_are_enabled_and_nothing_is_started() {
    let root = Root::new(Format::Deb);
    root.install();
    assert_eq!(root.calls(), [USERS, ENABLE]);
    assert!(root.remove(&[]).status.success());
    assert_eq!(root.calls(), [DISABLE]);
}

/// rpm itself only warns of a script that fails, but rpm-ostree gives up.
#[test]
fn the_script_of_the_rpm_passes_with_a_read_only_var() {
    let root = Root::new(Format::Rpm);
    root.install();
    root.calls();
    let script =
        "mount -t tmpfs -o ro none $0/var && chroot $0 /usr/libexec/swarm/host-setup installed";
    let mut unshare = std::process::Command::new("unshare");
    let output = unshare
        .args(["-m", "sh", "-c", script])
        .arg(root.path(""))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(root.calls(), [USERS, ENABLE]);
}

#[test]
fn nothing_is_started_where_the_policy_forbids_it() {
    let root = Root::with_systemd(Format::Deb);
    root.script("usr/sbin/policy-rc.d", "exit 101");
    root.install();
    assert_eq!(root.calls(), [USERS, RELOAD, ENABLE]);
}

#[test]
fn no_format_installs_over_a_running_node_below_the_floor() {
    const AGENT: &str = "usr/bin/swarm-agent";
    const PINS: &str = "mnt/bpf/v0123abcd";
    for format in [Format::Deb, Format::Rpm, Format::Tarball] {
        let root = Root::with_systemd(format);
        root.install();
        root.write(OPTIONS, "SWARM_BPFFS=\"/mnt/bpf\"\n");
        fs::create_dir_all(root.path(PINS)).unwrap();

        root.script(AGENT, "echo swarm-agent 0.6.0");
        root.install();
        root.script(AGENT, "echo swarm-agent 0.5.0");
        root.calls();

        let refused = root.try_install();
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success(), "{format:?}");
        assert!(said.contains("runs 0.5.0: upgrade it to 0.6.0"), "{said}");
        assert!(root.read(AGENT).contains("0.5.0"));
        assert_eq!(root.calls(), [""; 0], "{format:?}");

        // A stopped node has no pins, and neither has a host outside a swarm.
        fs::remove_dir(root.path(PINS)).unwrap();
        root.install();
    }
}

#[test]
fn the_package_replaces_the_tarball_of_0_2_0_and_keeps_its_options() {
    let root = Root::with_systemd(Format::Deb);
    let unit = "etc/systemd/system/swarm-agent.service";
    root.write(unit, "[Service]\nExecStart=/usr/local/bin/swarm-agent\n");
    root.write(OPTIONS, "SWARM_LOG=debug\n");
    root.write("active", "systemd-networkd.service\n");
    let binaries = ["swarm-agent", "swarm-manager"];
    for name in binaries {
        root.write(&format!("usr/local/bin/{name}"), "0.2.0");
    }
    root.install();
    let old = ["stop", "disable"].map(|verb| format!("systemctl {verb} swarm-agent.service"));
    let expected = [
        USERS,
        &old[0],
        &old[1],
        RELOAD,
        ENABLE,
        "networkctl reload",
        START,
    ];
    assert_eq!(root.calls(), expected);
    assert!(!root.has(unit));
    assert_eq!(root.read(OPTIONS), "SWARM_LOG=debug\n");
    for name in binaries {
        let link = fs::read_link(root.path("usr/local/bin").join(name)).unwrap();
        assert_eq!(link.to_str().unwrap(), format!("/usr/bin/{name}"));
    }
    assert!(root.remove(&[]).status.success());
    assert!(!root.has("usr/local/bin/swarm-agent"));
}
