//! A host for the tests: the manager's binary with its own directories and its own loopback
//! address.

pub(crate) mod fixtures;
mod log;

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    time::Duration,
};

use swarm_model::{
    error::ControlError,
    types::{Availability, ClusterSpec, Role},
};
use swarm_proto::{
    client::{CaClient, ControlClient, InitRequest, Initialized, LocalClient},
    tls::{self, Credentials, Csr, Identity, KEY_FILE, new_csr},
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    process::{Child, Command},
};

use self::log::Log;

/// Time limit for every wait.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

/// Waits for an event, at most for [`DEADLINE`].
pub(crate) async fn within<T>(what: &str, event: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, event)
        .await
        .unwrap_or_else(|_| panic!("{what} did not come within {DEADLINE:?}"))
}

/// Checks a condition repeatedly until it is true, at most for [`DEADLINE`]. There is a pause
/// between checks, because each one costs all managers a round of messages.
pub(crate) async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    let mut pace = tokio::time::interval(Duration::from_millis(20));
    let asking = async {
        while !is_so().await {
            pace.tick().await;
        }
    };
    within(what, asking).await;
}

/// Name of a file whose presence makes the manager log at level `trace`.
const TRACED: &str = "traced";

/// A running manager.
pub(crate) struct Host {
    dir: TempDir,
    /// The address that it listens on for other nodes.
    pub(crate) addr: SocketAddr,
    child: Child,
    log: Log,
}

/// An address of the loopback interface that no other host of this or another test binary has.
fn unused_address() -> SocketAddr {
    static HOSTS: AtomicU8 = AtomicU8::new(0);
    let number = HOSTS.fetch_add(1, Ordering::Relaxed);
    assert!(number < 155, "there are no more addresses for hosts");
    let pid = std::process::id().to_be_bytes();
    let ip = Ipv4Addr::new(127, 100 + number, pid[2], pid[3]);
    SocketAddr::new(IpAddr::V4(ip), 2377)
}

fn command(dir: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_swarm-manager"));
    command
        .arg("daemon")
        .arg("--state-dir")
        .arg(dir.join("state"))
        .arg("--socket")
        .arg(dir.join("manager.sock"))
        .arg("--certificates")
        .arg(dir.join("certificates"))
        .env("NO_COLOR", "1")
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    if dir.join(TRACED).exists() {
        command.args(["--log", "trace"]);
    }
    command
}

/// Starts the binary and waits until its log says that it is ready.
async fn spawn(dir: &Path) -> (Child, Log) {
    spawn_command(dir, command(dir)).await
}

async fn spawn_command(dir: &Path, mut command: Command) -> (Child, Log) {
    let mut child = command.spawn().unwrap();
    let shown = !dir.join(TRACED).exists();
    let log = Log::read(child.stderr.take().unwrap(), shown);
    log.says("manager is ready", 1).await;
    (child, log)
}

impl Host {
    /// Starts a manager without a state.
    pub(crate) async fn start() -> Self {
        Self::start_in(tempfile::tempdir().unwrap()).await
    }

    /// Like [`Host::start`], with directories that `prepare` has set up.
    pub(crate) async fn start_on(prepare: impl FnOnce(&Path)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        prepare(dir.path());
        Self::start_in(dir).await
    }

    /// Like [`Host::start`], with the log level `trace`.
    pub(crate) async fn start_traced() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(TRACED), "").unwrap();
        Self::start_in(dir).await
    }

    async fn start_in(dir: TempDir) -> Self {
        std::fs::create_dir(dir.path().join("certificates")).unwrap();
        let addr = unused_address();
        let (child, log) = spawn(dir.path()).await;
        Self {
            dir,
            addr,
            child,
            log,
        }
    }

    /// Starts a new manager process with the directories of one that has ended. It uses the same
    /// address.
    pub(crate) async fn start_again(dir: TempDir) -> Self {
        let (child, log) = spawn(dir.path()).await;
        Self {
            dir,
            addr: SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0),
            child,
            log,
        }
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.path().join("manager.sock")
    }

    /// The manager's state directory.
    pub(crate) fn state(&self) -> PathBuf {
        self.dir.path().join("state")
    }

    pub(crate) fn certificates(&self) -> PathBuf {
        self.dir.path().join("certificates")
    }

    /// The manager's certificate files.
    pub(crate) fn credentials(&self) -> Credentials {
        Credentials::load(&self.certificates()).unwrap().unwrap()
    }

    /// The directory where this host's agent would keep its certificate, and the client that it
    /// would notify the manager with.
    pub(crate) fn keeper(&self) -> (PathBuf, LocalClient) {
        (self.certificates(), self.local())
    }

    /// A control client over the unix socket.
    pub(crate) fn control(&self) -> ControlClient {
        ControlClient::new(tls::unix(&self.socket()))
    }

    pub(crate) fn local(&self) -> LocalClient {
        LocalClient::new(tls::unix(&self.socket()))
    }

    /// Makes a cluster, as an agent does.
    pub(crate) async fn init(&self) -> Initialized {
        self.try_init(ClusterSpec::default()).await.unwrap()
    }

    fn init_request(&self, csr_pem: String, spec: ClusterSpec) -> InitRequest {
        InitRequest {
            csr_pem,
            listen_addr: self.addr,
            advertise_addr: self.addr,
            data_path_addr: None,
            hostname: "first".to_owned(),
            spec,
            force_new_cluster: false,
            default_address_pools: Vec::new(),
            subnet_size: 24,
            data_path_port: 4789,
            availability: Availability::Active,
        }
    }

    /// Makes a cluster with this manager as its only member from the present state.
    pub(crate) async fn force_new_cluster(&self) -> Result<Initialized, ControlError> {
        let mut request = self.init_request(String::new(), ClusterSpec::default());
        request.force_new_cluster = true;
        self.local().init(&request).await
    }

    pub(crate) async fn try_init(&self, spec: ClusterSpec) -> Result<Initialized, ControlError> {
        self.init_with(&self.write_key(), spec).await
    }

    /// Makes the node's private key, as the agent does before it makes a cluster.
    pub(crate) fn write_key(&self) -> Csr {
        let csr = new_csr().unwrap();
        std::fs::write(self.certificates().join(KEY_FILE), &csr.key_pem).unwrap();
        csr
    }

    /// Makes a cluster with an existing key.
    pub(crate) async fn init_with(
        &self,
        csr: &Csr,
        spec: ClusterSpec,
    ) -> Result<Initialized, ControlError> {
        let request = self.init_request(csr.csr_pem.clone(), spec);
        let made = self.local().init(&request).await?;
        let credentials = Credentials {
            key_pem: csr.key_pem.clone(),
            cert_chain_pem: made.cert_chain_pem.clone(),
            ca_pem: made.ca_pem.clone(),
        };
        credentials.save(&self.certificates()).unwrap();
        Ok(made)
    }

    async fn certificate(
        &self,
        control: &ControlClient,
        role: Role,
        at: &SocketAddr,
    ) -> Credentials {
        let root = control.cluster().await.unwrap().root_ca;
        let token = swarm_model::ca::join_token(&root, role)
            .unwrap()
            .to_string();
        let csr = new_csr().unwrap();
        let joined = CaClient::join(&at.to_string(), &token, &csr, Availability::Active).await;
        joined.unwrap().into_credentials(csr.key_pem)
    }

    /// Gets a certificate for a new node that has no host in the test.
    pub(crate) async fn join_as(&self, control: &ControlClient, role: Role) -> Arc<Identity> {
        let credentials = self.certificate(control, role, &self.addr).await;
        Identity::new(&credentials).unwrap()
    }

    /// Like [`Host::join_as`], but returns the files.
    pub(crate) async fn join_credentials(
        &self,
        control: &ControlClient,
        role: Role,
    ) -> Credentials {
        self.certificate(control, role, &self.addr).await
    }

    /// Makes this host a manager of `first`'s cluster.
    pub(crate) async fn join_managers(&self, control: &ControlClient, first: &Self) {
        let credentials = self.certificate(control, Role::Manager, &first.addr).await;
        credentials.save(&self.certificates()).unwrap();
        self.local()
            .join(&[first.addr.to_string()], self.addr, self.addr)
            .await
            .unwrap();
    }

    /// The content of all files in the state and certificate directories.
    pub(crate) fn disk(&self) -> Vec<u8> {
        let mut all = Vec::new();
        let mut left = vec![self.state(), self.certificates()];
        while let Some(dir) = left.pop() {
            for entry in std::fs::read_dir(dir).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    left.push(path);
                } else {
                    all.extend(std::fs::read(path).unwrap());
                }
            }
        }
        all
    }

    /// Tries to make this host a manager of `first`'s cluster with an advertised address that may
    /// be wrong.
    pub(crate) async fn try_join_managers(
        &self,
        control: &ControlClient,
        first: &Self,
        advertise: SocketAddr,
    ) -> Result<(), ControlError> {
        let credentials = self.certificate(control, Role::Manager, &first.addr).await;
        credentials.save(&self.certificates()).unwrap();
        let remotes = [first.addr.to_string()];
        self.local().join(&remotes, self.addr, advertise).await
    }

    /// Kills the manager with SIGKILL and restarts it with the same directories at another address.
    pub(crate) async fn move_to(mut self, addr: SocketAddr) -> Self {
        self.child.kill().await.unwrap();
        let mut command = command(self.dir.path());
        command.arg(format!("--listen-addr={addr}"));
        command.arg(format!("--advertise-addr={addr}"));
        (self.child, self.log) = spawn_command(self.dir.path(), command).await;
        self.addr = addr;
        self
    }

    /// Whether the process is running.
    pub(crate) fn lives(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// Makes this manager leave the cluster.
    pub(crate) async fn leave(&self) -> Result<(), ControlError> {
        self.local().leave(false).await
    }

    /// Kills the manager with SIGKILL. It can be restarted.
    pub(crate) async fn killed(mut self) -> Self {
        self.child.kill().await.unwrap();
        self
    }

    /// Restarts a killed manager.
    pub(crate) async fn restart(mut self) -> Self {
        (self.child, self.log) = spawn(self.dir.path()).await;
        self
    }

    /// Kills the manager with SIGKILL and restarts it with the same directories.
    pub(crate) async fn kill_and_restart(&mut self) {
        self.child.kill().await.unwrap();
        let (child, log) = spawn(self.dir.path()).await;
        self.child = child;
        self.log = log;
    }

    /// Kills the manager with SIGKILL and returns its directories.
    pub(crate) async fn kill(mut self) -> TempDir {
        self.child.kill().await.unwrap();
        self.dir
    }

    /// Waits until the manager has logged `text` at least `times` times since its start.
    pub(crate) async fn wait_for_log(&self, text: &str, times: usize) {
        self.log.says(text, times).await;
    }

    /// How often the manager has logged `text` since its start.
    pub(crate) fn times_logged(&self, text: &str) -> usize {
        self.log.times(text)
    }

    /// Sends a signal to the manager, such as `STOP`.
    pub(crate) async fn signal(&self, name: &str) {
        let pid = self.child.id().unwrap().to_string();
        let sent = Command::new("kill").args(["-s", name, &pid]).status();
        assert!(sent.await.unwrap().success());
    }

    /// The manager's directories.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Waits until the manager ends by itself. Returns its exit code, its log and its directories.
    pub(crate) async fn ended(mut self) -> (Option<i32>, String, TempDir) {
        let status = within("the end of the manager", self.child.wait()).await;
        (status.unwrap().code(), self.log.whole().await, self.dir)
    }

    /// Runs `swarm-manager recover` on a manager's directories. Returns its exit code and output.
    pub(crate) async fn recover(dir: &Path, flags: &[&str]) -> (Option<i32>, String) {
        Self::recover_with(dir, flags, "").await
    }

    /// Like [`Host::recover`], with a line on standard input.
    pub(crate) async fn recover_with(
        dir: &Path,
        flags: &[&str],
        input: &str,
    ) -> (Option<i32>, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_swarm-manager"));
        command
            .arg("recover")
            .arg("--state-dir")
            .arg(dir.join("state"));
        command.arg("--certificates").arg(dir.join("certificates"));
        command.args(flags).stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        // The write may fail, because `recover` may have ended without reading its input.
        drop(stdin.write_all(format!("{input}\n").as_bytes()).await);
        drop(stdin);
        let run = within("the end of recover", child.wait_with_output())
            .await
            .unwrap();
        let printed = [run.stdout, run.stderr].concat();
        (
            run.status.code(),
            String::from_utf8_lossy(&printed).into_owned(),
        )
    }

    /// Stops the manager with SIGTERM and returns its whole log.
    pub(crate) async fn stop(mut self) -> String {
        self.signal("TERM").await;
        let status = within("the end of the manager", self.child.wait()).await;
        let log = self.log.whole().await;
        assert!(status.unwrap().success(), "{log}");
        log
    }

    /// Runs a manager that is expected to refuse to start. Returns its exit code and log.
    pub(crate) async fn run_to_end(dir: &Path) -> (Option<i32>, String) {
        let mut child = command(dir).spawn().unwrap();
        let mut log = String::new();
        let mut stderr = child.stderr.take().unwrap();
        within("the refusal", stderr.read_to_string(&mut log))
            .await
            .unwrap();
        let status = within("the exit", child.wait()).await.unwrap();
        (status.code(), log)
    }
}
