//! A root directory with busybox, in which the tools of systemd only record their calls.

use std::{
    env::{self, consts::ARCH},
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use swarm_testkit::lab::find_binary;
use tempfile::TempDir;

use crate::run;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const RECORD: &str = r#"echo "${0##*/} $*" >> /calls"#;
/// A unit is active if `/active` names it.
const SYSTEMCTL: &str = r#"
[ "$1" = --quiet ] && shift
[ "$1" = is-active ] && exec grep -qsx "$2" /active
echo "systemctl $*" >> /calls
"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Deb,
    Rpm,
    Tarball,
}

impl Format {
    pub(crate) fn file(self) -> PathBuf {
        let directory = env::var_os("SWARM_PACKAGES").expect("`cargo xtask test` sets it");
        let arch = if ARCH == "x86_64" { "amd64" } else { "arm64" };
        Path::new(&directory).join(match self {
            Self::Deb => format!("swarm_{VERSION}_{arch}.deb"),
            Self::Rpm => format!("swarm-{VERSION}-1.{ARCH}.rpm"),
            Self::Tarball => format!("swarm-{VERSION}-linux-{ARCH}.tar.gz"),
        })
    }
}

#[derive(Debug)]
pub(crate) struct Root {
    directory: TempDir,
    format: Format,
}

impl Root {
    /// As a chroot is: systemd is installed and does not run.
    pub(crate) fn new(format: Format) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let root = Self { directory, format };
        for file in ["dev/null", "var/lib/dpkg/status", "calls"] {
            root.write(file, "");
        }
        root.write("etc/passwd", "root:x:0:0::/:/bin/sh\n");
        root.write("etc/group", "root:x:0:\n");
        root.copy(&find_binary("busybox").unwrap(), "/bin/busybox");
        run(root
            .chroot("/bin/busybox")
            .args(["--install", "-s", "/bin"]));
        // busybox has its own, which know other options.
        for applet in ["rpm", "dpkg"] {
            drop(fs::remove_file(root.path("bin").join(applet)));
        }
        root.script("usr/bin/systemctl", SYSTEMCTL);
        for tool in ["systemd-sysusers", "networkctl", "containerd", "runc"] {
            root.script(&format!("usr/bin/{tool}"), RECORD);
        }
        if format == Format::Tarball {
            root.unpack_tarball();
        }
        root
    }

    pub(crate) fn with_systemd(format: Format) -> Self {
        let root = Self::new(format);
        fs::create_dir_all(root.path("run/systemd/system")).unwrap();
        root
    }

    /// With the libraries that the binaries need, because `install.sh` tries them.
    fn unpack_tarball(&self) {
        let source = self.path("tarball");
        fs::create_dir(&source).unwrap();
        let mut tar = Command::new("tar");
        tar.args(["--strip-components=1", "-xf"])
            .arg(self.format.file());
        run(tar.arg("-C").arg(&source));
        let libraries = run(Command::new("ldd").arg(source.join("usr/bin/swarm-agent")));
        for library in libraries
            .split_whitespace()
            .filter(|word| word.starts_with('/'))
        {
            self.copy(Path::new(library), library);
        }
    }

    fn copy(&self, file: &Path, to: &str) {
        let to = self.path(&to[1..]);
        fs::create_dir_all(to.parent().unwrap()).unwrap();
        // By another process: a file that a forked child has open for writing cannot be executed.
        run(Command::new("cp").arg(file).arg(to));
    }

    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.directory.path().join(path)
    }

    pub(crate) fn has(&self, path: &str) -> bool {
        self.path(path).symlink_metadata().is_ok()
    }

    pub(crate) fn read(&self, path: &str) -> String {
        fs::read_to_string(self.path(path)).unwrap()
    }

    pub(crate) fn write(&self, path: &str, text: &str) {
        let path = self.path(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    pub(crate) fn script(&self, path: &str, text: &str) {
        self.write(path, &format!("#!/bin/sh\n{text}\n"));
        fs::set_permissions(self.path(path), fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// The calls since the last time.
    pub(crate) fn calls(&self) -> Vec<String> {
        let calls = self.read("calls").lines().map(str::to_owned).collect();
        self.write("calls", "");
        calls
    }

    pub(crate) fn chroot(&self, program: &str) -> Command {
        let mut chroot = Command::new("chroot");
        chroot.arg(self.directory.path()).arg(program);
        chroot
    }

    /// The format's tool. dpkg and rpm change into the root to run the package's scripts.
    fn tool(&self) -> Command {
        let (program, options) = match self.format {
            Format::Deb => (
                "dpkg",
                ["--force-depends", "--force-unsafe-io", "--log=/dev/null"],
            ),
            Format::Rpm => ("rpm", ["--nodeps", "--noplugins", "--dbpath=/var/lib/rpm"]),
            Format::Tarball => return self.chroot("/tarball/install.sh"),
        };
        let mut tool = Command::new(program);
        tool.arg("--root").arg(self.directory.path()).args(options);
        tool
    }

    /// Installs the package, or upgrades to it.
    pub(crate) fn install(&self) {
        self.install_file(&self.format.file());
    }

    /// The same for any `.deb` or `.rpm`, also an older one.
    pub(crate) fn install_file(&self, package: &Path) {
        run(&mut self.installation(package));
    }

    /// Installs the package, which may refuse.
    pub(crate) fn try_install(&self) -> Output {
        self.installation(&self.format.file()).output().unwrap()
    }

    fn installation(&self, package: &Path) -> Command {
        let mut tool = self.tool();
        match self.format {
            // Slim images configure dpkg to leave out documentation.
            Format::Deb => tool.args(["--path-include=*", "--install"]).arg(package),
            Format::Rpm => tool
                .args(["-U", "--replacepkgs", "--oldpackage"])
                .arg(package),
            Format::Tarball => &mut tool,
        };
        tool
    }

    pub(crate) fn remove(&self, variables: &[(&str, &str)]) -> Output {
        let mut removal = self.removal("swarm");
        removal.envs(variables.iter().copied()).output().unwrap()
    }

    pub(crate) fn remove_package(&self, name: &str) {
        run(&mut self.removal(name));
    }

    fn removal(&self, name: &str) -> Command {
        let mut tool = self.tool();
        match self.format {
            Format::Deb => tool.args(["--remove", name]),
            Format::Rpm => tool.args(["--erase", name]),
            Format::Tarball => tool.arg("--remove"),
        };
        tool
    }

    /// Only dpkg has this.
    pub(crate) fn purge(&self) {
        run(self.tool().args(["--purge", "swarm"]));
    }
}
