//! The distribution's sshd on a host of the lab. It has a mount namespace of its own, in which the
//! agent's socket has its usual path, and a process namespace, so that its sessions end with it.

use std::{
    fs::{self, File},
    net::{SocketAddr, TcpStream},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use swarm_testkit::{
    lab::{Host, find_binary},
    netns::run,
    wait,
};
use swarm_tests_netns::CONVERGE_TIMEOUT;

/// Arguments: sshd's binary, the directory of its files, and the agent's socket.
const SCRIPT: &str = r#"
mount -t tmpfs -o mode=755 run /run
mkdir -m 755 /run/sshd /run/swarm
ln -s "$3" /run/swarm/swarm.sock
mount --bind "$2/passwd" /etc/passwd
exec "$1" -D -e -f "$2/sshd_config"
"#;

const PORT: u16 = 2222;

pub(crate) struct Sshd {
    process: Child,
    directory: PathBuf,
    address: SocketAddr,
}

impl Sshd {
    /// The user `deploy` has only `docker` on its `PATH`, which is a link to `manager`.
    pub(crate) fn start(host: &Host, directory: &Path, manager: &Path) -> Self {
        fs::create_dir_all(directory.join("bin")).unwrap();
        symlink(manager, directory.join("bin/docker")).unwrap();
        for key in ["host_key", "key"] {
            let mut keygen = Command::new("ssh-keygen");
            keygen.args(["-q", "-t", "ed25519", "-N", "", "-f"]);
            run(keygen.arg(directory.join(key))).unwrap();
        }
        let (home, address) = (directory.display(), SocketAddr::from((host.ip(), PORT)));
        let users = format!("deploy:*:0:0::{home}:/bin/sh\nsshd:*:99:99::/run/sshd:/bin/false\n");
        let configuration = format!(
            "ListenAddress {address}\nHostKey {home}/host_key\nAuthorizedKeysFile {home}/key.pub\n\
             StrictModes no\nPidFile none\nSetEnv PATH={home}/bin\nKexAlgorithms curve25519-sha256\n\
             Subsystem sftp internal-sftp\n{}",
            paths_of_parts()
        );
        fs::write(directory.join("passwd"), users).unwrap();
        fs::write(directory.join("sshd_config"), configuration).unwrap();
        let process = (host.netns().command("unshare"))
            .args(["--mount", "--pid", "--fork", "--kill-child"])
            .args(["sh", "-ec", SCRIPT, "sshd"])
            .args([&find_binary("sshd").unwrap(), directory, &host.socket()])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(directory.join("log")).unwrap())
            .spawn()
            .unwrap();
        let sshd = Self {
            process,
            directory: directory.to_owned(),
            address,
        };
        let listening = wait::until("sshd to listen", CONVERGE_TIMEOUT, || {
            host.netns().run(|| Ok(TcpStream::connect(address)?))
        });
        listening.unwrap_or_else(|error| panic!("{error:#}\n{}", sshd.read("log")));
        sshd
    }

    pub(crate) fn url(&self) -> String {
        format!("ssh://deploy@{}", self.address)
    }

    /// The private key of `deploy`.
    pub(crate) fn key(&self) -> String {
        self.read("key")
    }

    pub(crate) fn known_hosts(&self) -> String {
        let key = self.read("host_key.pub");
        format!("[{}]:{PORT} {key}", self.address.ip())
    }

    /// The options with which ssh logs in.
    pub(super) fn options(&self) -> String {
        let home = self.directory.display();
        fs::write(self.directory.join("known_hosts"), self.known_hosts()).unwrap();
        format!("-i {home}/key -o IdentitiesOnly=yes -o UserKnownHostsFile={home}/known_hosts")
    }

    pub(super) fn logins(&self) -> usize {
        self.read("log").matches("Accepted publickey").count()
    }

    pub(super) fn remove_docker(&self) {
        fs::remove_file(self.directory.join("bin/docker")).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.directory.join(name)).unwrap()
    }
}

/// From OpenSSH 9.8 on, sshd runs further binaries. One that is not installed has them on the
/// `PATH`, and not where it looks by default.
fn paths_of_parts() -> String {
    let parts = [
        ("SshdSessionPath", "sshd-session"),
        ("SshdAuthPath", "sshd-auth"),
    ];
    let lines = parts.into_iter().filter_map(|(option, name)| {
        Some(format!("{option} {}\n", find_binary(name).ok()?.display()))
    });
    lines.collect()
}

impl Drop for Sshd {
    fn drop(&mut self) {
        // After an error the lab ends it.
        drop(self.process.kill().and_then(|()| self.process.wait()));
    }
}
