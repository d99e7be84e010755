//! The tools that come from the distribution's own packages, named as in Debian and Ubuntu. A tool
//! is missing when its binary is not on the search path, so a containerd from elsewhere is used.

use std::path::Path;

use anyhow::{bail, ensure};

use self::Source::{Install, Tree, Unpack};
use super::{Need, apt, machine, unpacked};
use crate::process;

/// Names of packages, with spaces between them.
#[derive(Debug, Clone, Copy)]
enum Source {
    Install(&'static str),
    /// Only the binary is kept, below `target/tools`, from the first of these that exists.
    /// Installed, the package would enable a daemon or replace another package.
    Unpack(&'static str),
    /// A package with a service, of which more than one binary or its libraries are needed.
    Tree(&'static str),
}

/// A tool: the job that needs it, its binary or a library's path, its source and its purpose.
type Tool = (Need, &'static str, Source, &'static str);

#[rustfmt::skip]
const TOOLS: &[Tool] = &[
    (Need::Build, "cc", Install("gcc"), "linking, and the C in TLS"),
    (Need::Build, "protoc", Install("protobuf-compiler"), "containerd's client"),
    (Need::Dist, "strip", Install("binutils"), "stripping the binaries"),
    (Need::Dist, "dpkg-deb", Install("dpkg"), "the .deb"),
    (Need::Dist, "rpmbuild", Install("rpm"), "the .rpm"),
    (Need::Lab, "containerd", Tree("containerd"), "running containers"),
    (Need::Lab, "runc", Install("runc"), "running containers"),
    (Need::Lab, "docker-registry", Tree("docker-registry"), "the lab's registry"),
    (Need::Lab, "ip", Install("iproute2"), "the lab's network"),
    (Need::Lab, "ethtool", Install("ethtool"), "offload settings"),
    (Need::Lab, "curl", Install("curl"), "HTTP requests"),
    (Need::Lab, "nsenter", Install("util-linux"), "entering namespaces"),
    (Need::Test, "pg_amcheck", Tree("postgresql"), "the walkthrough's database"),
    (Need::Test, "mkfs.ext4", Tree("e2fsprogs"), "moves between file systems"),
    (Need::Test, "mkfs.xfs", Tree("xfsprogs"), "moves between file systems"),
    (Need::Test, "mkfs.btrfs", Install("btrfs-progs"), "moves between file systems"),
    (Need::Test, "nft", Install("nftables"), "partitions and host firewalls"),
    (Need::Test, "tcpdump", Install("tcpdump"), "reading captures"),
    (Need::Test, "ps", Install("procps"), "listing processes"),
    (Need::Test, "script", Install("bsdutils"), "commands on a terminal"),
    (Need::Test, "git", Install("git"), "build contexts"),
    (Need::Test, "zstd", Install("zstd"), "compressed archives"),
    (Need::Test, "bzip2", Install("bzip2"), "compressed archives"),
    (Need::Test, "xz", Install("xz-utils"), "compressed archives"),
    (Need::ThirdParty, "keepalived", Tree("keepalived"), "a floating address"),
    (Need::ThirdParty, "pip3", Install("python3-pip"), "Testcontainers and Ansible"),
    (Need::ThirdParty, "openssl", Install("openssl"), "a server's certificate"),
    (Need::ThirdParty, "ssh", Install("openssh-client"), "clients on another machine"),
    (Need::ThirdParty, "groff", Install("groff-base"), "checking the man pages"),
    (Need::ThirdParty, "tshark", Install("tshark"), "reading captures of all nodes"),
    (Need::ThirdParty, "jq", Install("jq"), "the recipes for bpftool"),
    (Need::ThirdParty, "musl-gcc", Install("musl-tools"), "a client with musl's resolver"),
    (Need::ThirdParty, "javac", Install("default-jdk-headless"), "a client with Netty's resolver"),
    (Need::ThirdParty, "/usr/share/java/netty-all.jar", Install("libnetty-java"), "that resolver"),
    (Need::Browser, "chromium", Install("chromium fonts-inter fonts-liberation"), "testing the web page"),
    (Need::Lint, "git", Install("git"), "listing the sources"),
    (Need::Lint, "shellcheck", Install("shellcheck"), "checking shell scripts"),
    (Need::Arm64, "aarch64-linux-gnu-gcc", Install("gcc-aarch64-linux-gnu libc6-dev-arm64-cross"), "checking the code for arm64"),
    (Need::Lab, "busybox", Unpack("busybox-static"), "the lab's images"),
    (Need::Test, "docker", Unpack("docker-cli docker.io"), "Docker's own client"),
    (Need::Test, "nginx", Unpack("nginx nginx-core"), "a web server"),
    (Need::Test, "restic", Unpack("restic"), "an example's backups"),
    (Need::ThirdParty, "sqlite3", Install("sqlite3"), "a writer under standby copies"),
    (Need::ThirdParty, "pebble", Unpack("pebble"), "an ACME server"),
    (Need::ThirdParty, "etcd", Unpack("etcd-server"), "peer discovery"),
    (Need::ThirdParty, "etcdctl", Unpack("etcd-client"), "the guide to etcd"),
    (Need::ThirdParty, "prometheus", Unpack("prometheus"), "scraping metrics"),
    (Need::ThirdParty, "promtool", Unpack("promtool prometheus"), "checking metrics"),
];

fn missing(needs: &[Need], is_there: impl Fn(&str) -> bool) -> Vec<Tool> {
    let lacks = |(need, binary, ..): &&Tool| needs.contains(need) && !is_there(binary);
    TOOLS.iter().filter(lacks).copied().collect()
}

/// An image has no libraries for a busybox that is linked dynamically.
fn is_there(binary: &str) -> bool {
    if Path::new(binary).is_absolute() {
        return Path::new(binary).exists();
    }
    process::find(binary).is_some_and(|path| {
        binary != "busybox" || process::output(process::command("ldd").arg(path)).is_err()
    })
}

/// Fails, naming all of them, if tools are missing that cannot be installed.
pub(super) fn check(needs: &[Need]) -> anyhow::Result<()> {
    let missing = missing(needs, is_there);
    let advice = if missing.is_empty() {
        return Ok(());
    } else if process::find("apt-get").is_none() {
        "Install them with this distribution's package manager"
    } else if !machine::is_root() {
        "Install them, or run this command as root once"
    } else {
        return Ok(());
    };
    let line = |(_, binary, Install(names) | Unpack(names) | Tree(names), purpose): &Tool| {
        format!("  {binary}, for {purpose} (apt: {names})")
    };
    let lines: Vec<_> = missing.iter().map(line).collect();
    bail!("tools are missing. {advice}:\n{}", lines.join("\n"))
}

pub(super) fn ensure(needs: &[Need]) -> anyhow::Result<()> {
    let mut packages = Vec::new();
    for (_, binary, source, purpose) in missing(needs, is_there) {
        match source {
            Install(names) => {
                println!("installing {names}, for {purpose}");
                packages.extend(names.split(' '));
            }
            Unpack(names) => apt::keep_binary(names, binary)?,
            Tree(name) => unpacked::keep(name, binary)?,
        }
    }
    apt::install(&packages)?;
    let still: Vec<_> = missing(needs, is_there).iter().map(|tool| tool.1).collect();
    ensure!(
        still.is_empty(),
        "still missing after set-up: {}",
        still.join(" ")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_lacks_only_its_own_tools_that_are_not_there() {
        let lacking = |needs: &[Need], is_there: fn(&str) -> bool| {
            let tools = missing(needs, is_there);
            tools.iter().map(|tool| tool.1).collect::<Vec<_>>()
        };
        assert_eq!(lacking(&[Need::Build], |_| false), ["cc", "protoc"]);
        let has_most = |binary: &str| !["runc", "keepalived", "etcd"].contains(&binary);
        assert_eq!(lacking(&[Need::Build, Need::Lab], has_most), ["runc"]);
    }
}
