//! An S3 server for off-site backups: SeaweedFS in the namespace of a lab's client.

use std::{
    fs::{self, File},
    net::{Ipv4Addr, TcpStream},
    path::PathBuf,
    process::{Child, Command},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{
    lab::{Lab, Plan, find_binary},
    netns::{Netns, run},
    wait,
};

use crate::CONVERGE_TIMEOUT;

/// The operator's password, and the secret key of the store.
pub const KEYS: [&str; 2] = ["correct horse $ battery", "s3-key-4711-0815"];
/// The name of a restic that is new enough. Debian 12's is not.
const RESTIC: &str = "restic-new";

/// A running server, with a file that names it.
#[derive(Debug)]
pub struct ObjectStore {
    server: Child,
    client: Netns,
    /// The file with restic's variables.
    pub file: PathBuf,
}

/// A lab whose agents will find restic.
pub fn lab_with_restic(plan: &Plan) -> anyhow::Result<Lab> {
    let (mut lab, restic) = (Lab::start(plan)?, find_binary(RESTIC)?);
    for host in lab.hosts_mut() {
        host.set_variable("SWARM_RESTIC_PATH", &restic.to_string_lossy());
    }
    Ok(lab)
}

/// The content of a file for a store.
pub fn variables(address: &str) -> String {
    let [password, key] = KEYS;
    format!(
        "RESTIC_REPOSITORY={address}\nRESTIC_PASSWORD='{password}'\nAWS_ACCESS_KEY_ID=swarm\nAWS_SECRET_ACCESS_KEY={key}\n"
    )
}

impl ObjectStore {
    /// Starts a server without a bucket.
    pub fn start(lab: &Lab) -> anyhow::Result<Self> {
        let (directory, address) = (lab.directory().join("s3"), lab.client_ip());
        fs::create_dir(&directory)?;
        let file = lab.directory().join("backup.env");
        fs::write(
            &file,
            variables(&format!("s3:http://{address}:8333/backups/shop")),
        )?;
        let mut server = server(lab, address)?;
        let log = File::create(lab.directory().join("s3.log"))?;
        let server = server
            .current_dir(&directory)
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        let store = Self {
            server,
            client: lab.client(),
            file,
        };
        let connect = || {
            store
                .client
                .run(|| Ok(TcpStream::connect((address, 8333))?))
        };
        wait::until("the S3 server", 2 * CONVERGE_TIMEOUT, connect)?;
        Ok(store)
    }

    /// Runs a script beside the file, with its variables and with `restic`.
    pub fn shell(&self, script: &str) -> anyhow::Result<String> {
        let (mut shell, directory) = (self.client.command("sh"), self.file.with_file_name("bin"));
        if fs::create_dir(&directory).is_ok() {
            std::os::unix::fs::symlink(find_binary(RESTIC)?, directory.join("restic"))?;
        }
        let start = "PATH=$PWD/bin:$PATH; set -a; . ./backup.env; RESTIC_CACHE_DIR=$PWD/cache";
        shell.args(["-ec", &format!("{start}\n{script}")]);
        run(shell.current_dir(directory.join("..")))
    }

    /// Stops the server, whose connections stay open, or lets it continue.
    pub fn set_hung(&self, is_hung: bool) -> anyhow::Result<()> {
        let signal = if is_hung {
            Signal::SIGSTOP
        } else {
            Signal::SIGCONT
        };
        Ok(kill(Pid::from_raw(self.server.id().cast_signed()), signal)?)
    }
}

fn server(lab: &Lab, address: Ipv4Addr) -> anyhow::Result<Command> {
    // The server puts sockets with fixed names into /tmp, which may also have its binary.
    let script = r#"exec 3<"$0"; mount --bind . /tmp; cd /tmp; exec /proc/self/fd/3 "$@""#;
    let mut server = lab.client().command("unshare");
    server
        .args(["--mount", "sh", "-ec", script])
        .arg(find_binary("weed")?);
    server.args([
        "server",
        "-s3",
        "-dir=.",
        "-volume.max=100",
        "-volume.minFreeSpace=0",
    ]);
    server.args(["-master.volumeSizeLimitMB=1024", "-master.telemetry=false"]);
    server.arg(format!("-ip={address}"));
    server
        .env("AWS_ACCESS_KEY_ID", "swarm")
        .env("AWS_SECRET_ACCESS_KEY", KEYS[1]);
    Ok(server)
}

impl Drop for ObjectStore {
    fn drop(&mut self) {
        drop(self.server.kill().and_then(|()| self.server.wait()));
    }
}
