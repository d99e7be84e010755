//! The command `docker`, beside other packages that have it.

use std::{fs, path::PathBuf, process::Command};

use crate::{
    root::{Format, Root},
    run,
};

const OURS: &str = "swarm-manager as docker: a b\n";
const THEIRS: &str = "another client: a b\n";
const CLIENT: &str = r#"echo "another client: $*""#;
/// That of Debian's sshd, and the directory of snaps, as on Ubuntu.
const PATH: &str = "/usr/local/bin:/usr/bin:/bin:/snap/bin";

/// dpkg runs the trigger of a package only if its dependencies are there.
const DEPENDENCIES: &str = "Package: base\nStatus: install ok installed\nVersion: 1\n\
    Architecture: all\nMaintainer: nobody\nDescription: base\n\
    Provides: libc6 (= 99), libgcc-s1, containerd.io (= 99), ca-certificates, systemd\n";

/// Builds a package with one script, in a directory of the root.
fn package(root: &Root, format: Format, name: &str, (file, script): (&str, &str)) -> PathBuf {
    root.script(&format!("{name}/tree{file}"), script);
    let directory = root.path(name);
    let package = directory.join("package");
    if format == Format::Deb {
        let control = format!(
            "Package: {name}\nVersion: 1\nArchitecture: all\nMaintainer: nobody\n\
             Description: {name}\n"
        );
        root.write(&format!("{name}/tree/DEBIAN/control"), &control);
        let mut dpkg = Command::new("dpkg-deb");
        dpkg.args(["--nocheck", "--build"]);
        run(dpkg.args([&directory.join("tree"), &package]));
    } else {
        let spec = format!(
            "Name: {name}\nVersion: 1\nRelease: 1\nSummary: {name}\nLicense: MIT\n\
             BuildArch: noarch\n%description\n{name}\n%install\nmkdir -p %{{buildroot}}\n\
             cp -a %{{_topdir}}/tree/usr %{{buildroot}}\n%files\n{file}\n"
        );
        root.write(&format!("{name}/spec"), &spec);
        let mut rpmbuild = Command::new("rpmbuild");
        for name in ["_topdir", "_rpmdir", "_dbpath"] {
            rpmbuild.args(["--define", &format!("{name} {}", directory.display())]);
        }
        rpmbuild.args(["--define", "_rpmfilename package", "-bb"]);
        run(rpmbuild.arg(directory.join("spec")));
    }
    package
}

/// Installs our package, with a `swarm-manager` that says how it was called.
fn install(root: &Root) {
    root.install();
    let script = r#"echo "swarm-manager as ${0##*/}: $*""#;
    root.script("usr/bin/swarm-manager", script);
}

fn docker(root: &Root) -> String {
    run(root
        .chroot("/bin/sh")
        .args(["-c", &format!("export PATH={PATH}; docker a b")]))
}

fn yields_to_another_package(format: Format) {
    let root = Root::new(format);
    root.write("var/lib/dpkg/status", DEPENDENCIES);
    // As docker-ce-cli and podman-docker are.
    let other = package(&root, format, "other", ("/usr/bin/docker", CLIENT));
    root.install_file(&other);
    install(&root);
    assert_eq!(docker(&root), THEIRS);
    root.remove_package("other");
    assert_eq!(docker(&root), OURS);
    root.install_file(&other);
    assert_eq!(docker(&root), THEIRS);
    root.remove_package("swarm");
    assert_eq!(docker(&root), THEIRS);
    assert!(!root.has("usr/libexec/swarm"));
}

#[test]
fn the_deb_provides_docker_only_while_no_other_package_does() {
    yields_to_another_package(Format::Deb);
}

#[test]
fn the_rpm_provides_docker_only_while_no_other_package_does() {
    yields_to_another_package(Format::Rpm);
}

#[test]
fn our_docker_hides_no_client_that_is_installed_without_a_package() {
    let root = Root::new(Format::Tarball);
    install(&root);
    assert_eq!(docker(&root), OURS);
    for place in ["usr/local/bin/docker", "snap/bin/docker"] {
        root.script(place, CLIENT);
        assert_eq!(docker(&root), THEIRS, "{place}");
        fs::remove_file(root.path(place)).unwrap();
    }
    // As `cp docker/* /usr/bin` does, which would write through a link.
    let manager = root.read("usr/bin/swarm-manager");
    root.script("usr/bin/docker", CLIENT);
    assert_eq!(root.read("usr/bin/swarm-manager"), manager);
    assert!(root.remove(&[]).status.success());
    assert_eq!(docker(&root), THEIRS);
}
