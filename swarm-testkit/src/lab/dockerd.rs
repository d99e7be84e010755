//! dockerd on a host of a lab: the peer of our agent, manager and containerd. It has a mount
//! namespace of its own, because it keeps files at fixed places below /run, and a process
//! namespace, so that everything it has started ends with it.

use std::{
    fs::{self, File},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Stdio},
    time::Duration,
};

use anyhow::Context as _;

use super::Host;
use crate::wait;

/// Arguments: dockerd's binary, the directory for its files, its socket, the registry.
const SCRIPT: &str = r#"
mount -t tmpfs run /run
exec "$1" --data-root "$2/data" --exec-root "$2/exec" --pidfile "$2/pid" --userland-proxy=false --host "unix://$3" --insecure-registry "$4" --registry-mirror "http://$4"
"#;

/// A running dockerd.
#[derive(Debug)]
pub struct Dockerd {
    process: Child,
    /// All of its files are below.
    pub directory: PathBuf,
}

impl Dockerd {
    /// Starts it in the place of the host's agent, and waits until it responds.
    pub fn start(host: &Host, binary: &Path, registry: &str) -> anyhow::Result<Self> {
        let directory = host.state_dir().join("docker");
        fs::create_dir_all(&directory)?;
        let log = directory.join("log");
        let output = File::create(&log)?;
        let namespaces = [
            "--mount",
            "--propagation=private",
            "--pid",
            "--fork",
            "--kill-child",
            "--mount-proc",
        ];
        let process = host
            .netns()
            .command("unshare")
            .args(namespaces)
            .args(["sh", "-ec", SCRIPT, "dockerd"])
            .args([binary, &directory, &host.socket()])
            .arg(registry)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .process_group(0)
            .spawn()
            .context("cannot start unshare")?;
        let dockerd = Self { process, directory };
        wait::until("dockerd to respond", Duration::from_mins(1), || {
            host.docker(&["version"])
        })
        .with_context(|| fs::read_to_string(log).unwrap_or_default())?;
        Ok(dockerd)
    }
}

impl Drop for Dockerd {
    #[expect(clippy::print_stderr, reason = "a drop cannot return an error")]
    fn drop(&mut self) {
        if let Err(error) = self.process.kill().and_then(|()| self.process.wait()) {
            eprintln!("dockerd may still run: {error}");
        }
    }
}
