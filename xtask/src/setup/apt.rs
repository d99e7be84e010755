//! apt: installs or unpacks packages of the machine's own sources, and those of Debian's other
//! suites through a package source that only one command uses.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::{self, Command},
    sync::Once,
};

use anyhow::{Context as _, bail};

use crate::{
    process::{command, find, output, run},
    workspace,
};

/// Installs packages from the machine's own sources, and removes or upgrades none of them. A
/// package that enables a service must be unpacked instead.
pub(crate) fn install(packages: &[&str]) -> anyhow::Result<()> {
    if packages.is_empty() {
        return Ok(());
    }
    update();
    let words = ["install", "--yes", "--no-install-recommends", "--no-remove"];
    output(apt_get(&[], &words).arg("--no-upgrade").args(packages)).map(drop)
}

/// The direct dependencies of a package of the machine's own sources.
pub(super) fn dependencies(package: &str) -> anyhow::Result<Vec<String>> {
    update();
    dependencies_with(&[], package)
}

fn dependencies_with(options: &[String], package: &str) -> anyhow::Result<Vec<String>> {
    let words = ["depends", "--important", package];
    let text = output(command("apt-cache").args(options).args(words))?;
    let found = text
        .lines()
        .filter_map(|line| line.trim().strip_prefix("Depends: "));
    Ok(found.map(str::to_owned).collect())
}

/// Keeps a binary below `target/tools`, from the first of these packages that has it.
pub(super) fn keep_binary(packages: &str, binary: &str) -> anyhow::Result<()> {
    println!("fetching {binary} into target/tools");
    update();
    let directory = workspace::tools().join(format!("unpacked-{binary}"));
    let mut failures = Vec::new();
    for package in packages.split(' ') {
        let unpacked = unpack(package, &directory);
        let places = ["usr/bin", "usr/sbin", "bin"].map(|it| directory.join(it).join(binary));
        if let (Ok(()), Some(found)) = (&unpacked, places.iter().find(|it| it.is_file())) {
            fs::rename(found, workspace::tool(binary)?)?;
            return Ok(fs::remove_dir_all(&directory)?);
        }
        failures.extend(unpacked.err().map(|error| format!("{error:#}")));
    }
    bail!(
        "cannot take {binary} from the packages {packages}\n{}",
        failures.join("\n")
    )
}

/// The path of a binary. Its package is installed if it is missing.
pub(crate) fn ensure(package: &str, program: &str) -> anyhow::Result<PathBuf> {
    if find(program).is_none() {
        install(&[package])?;
    }
    find(program).with_context(|| format!("package {package} has no binary {program}"))
}

/// Installs QEMU if it is missing. The release's own conflicts with a `qemu-utils` from the
/// backports, so where apt would remove a package, QEMU comes from the backports too.
pub(crate) fn ensure_qemu() -> anyhow::Result<()> {
    ensure_emulator("qemu-system-x86", "qemu-system-x86_64")
}

/// The same for any of QEMU's packages.
pub(crate) fn ensure_emulator(package: &str, program: &str) -> anyhow::Result<()> {
    if find(program).is_some() {
        return Ok(());
    }
    update();
    let install = [
        "install",
        "--yes",
        "--no-install-recommends",
        "--no-remove",
        package,
    ];
    if output(&mut apt_get(&[], &install)).is_ok() {
        return Ok(());
    }
    let release = codename()?;
    let backports = format!("{release}-backports");
    let source = PrivateSource::open_all(&[("deb", &release), ("deb", &backports)], None)?;
    output(apt_get(&source.options(), &install).args(["--target-release", &backports])).map(drop)
}

/// The name of this machine's release, such as `bookworm`.
fn codename() -> anyhow::Result<String> {
    let release = fs::read_to_string("/etc/os-release")?;
    let mut lines = release.lines();
    let name = lines.find_map(|line| line.strip_prefix("VERSION_CODENAME="));
    name.map(str::to_owned)
        .context("no VERSION_CODENAME in /etc/os-release")
}

fn apt_get(options: &[String], words: &[&str]) -> Command {
    let mut apt = command("apt-get");
    apt.env("DEBIAN_FRONTEND", "noninteractive")
        .args(options)
        // Unattended upgrades often hold the lock on a new machine.
        .args(["--quiet", "-o", "DPkg::Lock::Timeout=300"])
        .args(words);
    apt
}

/// A package source used once and from a directory of its own: the machine's sources, lists and
/// pins stay as they are.
#[derive(Debug)]
pub(crate) struct PrivateSource {
    directory: PathBuf,
    architecture: Option<&'static str>,
}

impl PrivateSource {
    /// A source for one suite on the mirror this machine already uses.
    pub(crate) fn open(suite: &str) -> anyhow::Result<Self> {
        Self::open_all(&[("deb", suite)], None)
    }

    /// The same with the suite's source packages.
    pub(super) fn with_source_packages(suite: &str) -> anyhow::Result<Self> {
        Self::open_all(&[("deb", suite), ("deb-src", suite)], None)
    }

    /// The same with the packages of another architecture.
    pub(crate) fn of_architecture(suite: &str, architecture: &'static str) -> anyhow::Result<Self> {
        Self::open_all(&[("deb", suite)], Some(architecture))
    }

    fn open_all(
        entries: &[(&str, &str)],
        architecture: Option<&'static str>,
    ) -> anyhow::Result<Self> {
        let suites: Vec<_> = entries.iter().map(|entry| entry.1).collect();
        let name = format!("swarm-setup-{}-{}", process::id(), suites.join("+"));
        let directory = std::env::temp_dir().join(name);
        for part in ["lists/partial", "cache/archives/partial"] {
            fs::create_dir_all(directory.join(part))?;
        }
        let source = Self {
            directory,
            architecture,
        };
        let (keys, mirror) = ("/usr/share/keyrings/debian-archive-keyring.gpg", mirror()?);
        let line = |(kind, suite): &(&str, &str)| {
            format!("{kind} [signed-by={keys}] {mirror} {suite} main\n")
        };
        let lines: String = entries.iter().map(line).collect();
        fs::write(source.directory.join("sources.list"), lines)?;
        output(&mut apt_get(&source.options(), &["update"]))?;
        Ok(source)
    }

    /// Versions of a package on offer, best first.
    pub(crate) fn versions(&self, package: &str) -> anyhow::Result<Vec<String>> {
        let text = output(
            command("apt-cache")
                .args(self.options())
                .args(["madison", package]),
        )?;
        Ok(madison_versions(&text))
    }

    /// The packages that a package depends on.
    pub(crate) fn dependencies(&self, package: &str) -> anyhow::Result<Vec<String>> {
        dependencies_with(&self.options(), package)
    }

    /// Unpacks one package into a directory and installs nothing.
    pub(crate) fn unpack(&self, package: &str, version: &str, to: &Path) -> anyhow::Result<()> {
        self.unpack_all([format!("{package}={version}")].into(), to)
    }

    /// The packages that a command of apt-get would install on an empty machine.
    pub(crate) fn needed_for(&self, words: &[&str]) -> anyhow::Result<BTreeSet<String>> {
        let mut plan = apt_get(&self.options(), &["--simulate", "--no-install-recommends"]);
        let text = output(
            plan.args(["-o", "Dir::State::status=/dev/null"])
                .args(words),
        )?;
        let names = (text.lines()).filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next());
        Ok(names.map(str::to_owned).collect())
    }

    pub(crate) fn unpack_all(&self, packages: BTreeSet<String>, to: &Path) -> anyhow::Result<()> {
        let mut download = apt_get(&self.options(), &["download"]);
        output(download.args(packages).current_dir(&self.directory))?;
        unpack_debs(&self.directory, to)
    }

    fn options(&self) -> Vec<String> {
        let directory = self.directory.display();
        [
            format!("Dir::Etc::sourcelist={directory}/sources.list"),
            "Dir::Etc::sourceparts=/dev/null".to_owned(),
            format!("Dir::State::lists={directory}/lists"),
            format!("Dir::Cache={directory}/cache"),
            "APT::Sandbox::User=root".to_owned(),
        ]
        .into_iter()
        .chain(self.architecture.iter().flat_map(|it| {
            [
                format!("APT::Architecture={it}"),
                format!("APT::Architectures={it}"),
                "Dir::State::status=/dev/null".to_owned(),
            ]
        }))
        .flat_map(|option| ["-o".to_owned(), option])
        .collect()
    }
}

impl Drop for PrivateSource {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.directory) {
            println!("could not remove {}: {error}", self.directory.display());
        }
    }
}

/// Downloads a package from the machine's own sources and unpacks it into a directory.
pub(super) fn unpack(package: &str, to: &Path) -> anyhow::Result<()> {
    let directory = to.join("deb");
    fs::create_dir_all(&directory)?;
    let own_user = ["-o".to_owned(), "APT::Sandbox::User=root".to_owned()];
    output(apt_get(&own_user, &["download", package]).current_dir(&directory))?;
    unpack_debs(&directory, to)?;
    Ok(fs::remove_dir_all(&directory)?)
}

fn unpack_debs(directory: &Path, to: &Path) -> anyhow::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "deb") {
            run(command("dpkg-deb").arg("--extract").arg(&path).arg(to))?;
            // The next package may be downloaded into the same directory.
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

/// Fetches the machine's package lists, once. One broken source need not matter for our packages.
fn update() {
    static UPDATED: Once = Once::new();
    UPDATED.call_once(|| {
        if let Err(error) = output(&mut apt_get(&[], &["update"])) {
            println!("going on with the package lists that there are: {error:#}");
        }
    });
}

/// The Debian mirror of the machine's own sources.
pub(crate) fn mirror() -> anyhow::Result<String> {
    update();
    let format = "$(LABEL) $(REPO_URI)";
    let targets = output(&mut apt_get(&[], &["indextargets", "--format", format]))?;
    let own = targets
        .lines()
        .find_map(|line| line.strip_prefix("Debian http"));
    own.map(|rest| format!("http{rest}"))
        .context("this needs packages of Debian, and the machine's sources name no mirror of it")
}

/// The second column of `apt-cache madison`.
fn madison_versions(text: &str) -> Vec<String> {
    text.lines()
        .filter_map(|line| line.split('|').nth(1))
        .map(|version| version.trim().to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_the_second_column() {
        let text = " rust-src | 1.96.1+dfsg1-2~bpo13+1 | http://a b/main amd64 Packages\n \
                    rust-src | 1.95.0+dfsg1-2~bpo13+1 | http://a b/main amd64 Packages\n";
        assert_eq!(
            madison_versions(text),
            ["1.96.1+dfsg1-2~bpo13+1", "1.95.0+dfsg1-2~bpo13+1"]
        );
        assert!(madison_versions("").is_empty());
    }
}
