//! `swarm-manager recover`: shows the content of a state directory and any corruption, and repairs
//! it while the manager is stopped. Exit codes: 0 if the state is intact (possibly after a repair),
//! 1 if the command failed, 3 if something is corrupt.

mod backup;
mod plan;
mod show;
#[cfg(test)]
mod tests;

use std::{
    io::{self, BufRead, Write},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::Parser;
use redb::Database;
use swarm_manager_replica::new_raft_id;
use swarm_model::{autolock::SecretKey, id::NodeId};
use swarm_proto::tls::{Credentials, Identity, NodeKeys};

use self::{
    plan::{Plan, Refusal, plan},
    show::show,
};
use crate::{
    clock::{SystemRandom, now},
    raft::storage::{
        DirLock, StateDb, StateError, database_file,
        integrity::{IntegrityReport, check_integrity},
        rebuild::{Contents, RebuildError, SoleMember, force_new_cluster},
        seal::Sealer,
    },
};

/// The address to listen on if no other is known.
const DEFAULT_LISTEN: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::UNSPECIFIED), 2377);

/// Shows the content of a manager's state directory and repairs corruption. The manager must not be
/// running.
#[derive(Debug, Parser)]
#[command(name = "swarm-manager recover")]
pub(crate) struct RecoverArgs {
    /// Directory of the manager's state
    #[arg(long, default_value = "/var/lib/swarm/manager")]
    state_dir: PathBuf,
    /// Directory with node.key, node.crt and ca.crt
    #[arg(long, default_value = "/var/lib/swarm/certificates")]
    certificates: PathBuf,
    /// Read the unlock key of a locked manager from standard input
    #[arg(long)]
    unlock_key_stdin: bool,
    /// Write a backup of the state to this new file, for `swarm-manager restore`, and print its key
    #[arg(long, value_name = "FILE", conflicts_with_all = ["repair", "truncate_corrupt_tail", "force_new_cluster"])]
    backup: Option<PathBuf>,
    /// Repair corruption that can be repaired without losing data
    #[arg(long)]
    repair: bool,
    /// Delete the log from the first damaged entry on. Confirmed changes in it are lost
    #[arg(long)]
    truncate_corrupt_tail: bool,
    /// Make a cluster with this manager as its only member from the readable state. The other
    /// managers must be stopped
    #[arg(long)]
    force_new_cluster: bool,
    /// Address at which the other nodes will reach this manager (with --force-new-cluster)
    #[arg(long, requires = "force_new_cluster")]
    advertise_addr: Option<SocketAddr>,
    /// Address to listen on (with --force-new-cluster)
    #[arg(long, requires = "force_new_cluster")]
    listen_addr: Option<SocketAddr>,
}

impl RecoverArgs {
    fn changes(&self) -> bool {
        self.repair || self.truncate_corrupt_tail || self.force_new_cluster
    }
}

/// Why the command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecoverError {
    /// The directory contains no state.
    #[error("{}: there is no manager's state here", .0.display())]
    NoState(PathBuf),
    /// The state directory, its lock file or its key cannot be used.
    #[error(transparent)]
    State(#[from] StateError),
    /// Reading or writing failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The repair is not possible or needs another option.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// No new cluster can be made from this state.
    #[error(transparent)]
    Rebuild(#[from] RebuildError),
    /// The text is not an unlock key.
    #[error("this is not an unlock key: unlock keys begin with SWMKEY-1-")]
    UnlockKey,
    /// The certificate files cannot be used.
    #[error("{}: {reason}", dir.display())]
    Certificates { dir: PathBuf, reason: String },
}

/// Runs the command line.
pub(crate) fn main(arguments: Vec<String>) -> ExitCode {
    let args = RecoverArgs::parse_from(arguments);
    let mut output = io::stdout().lock();
    match run(&args, &mut io::stdin().lock(), &mut output) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(3),
        // The reader of the output has gone away, as with `| head`. This is the exit code that a
        // shell reports for SIGPIPE.
        Err(RecoverError::Io(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
            ExitCode::from(141)
        }
        Err(error) => {
            if let Err(unwritten) = writeln!(io::stderr(), "Error: {error}") {
                tracing::debug!(%unwritten, "the error could not be printed");
            }
            ExitCode::FAILURE
        }
    }
}

/// Shows the state and makes the requested changes. Returns whether the state is intact afterwards.
pub(crate) fn run(
    args: &RecoverArgs,
    input: &mut dyn BufRead,
    output: &mut dyn Write,
) -> Result<bool, RecoverError> {
    let dir = &args.state_dir;
    if !StateDb::exists(dir)? {
        return Err(RecoverError::NoState(dir.clone()));
    }
    if args.force_new_cluster {
        writeln!(
            io::stderr(),
            "WARNING: the other managers must be stopped, or they go on as a second swarm"
        )?;
    }
    let _lock = DirLock::take(dir)?;
    let key = unlock_key(args, input)?;
    let sealer = Sealer::open(dir, false, key.as_ref()).map_err(StateError::from)?;
    let found = check_integrity(dir, &sealer);
    show(dir, &sealer, &found, output)?;
    if let Some(file) = &args.backup {
        let key = backup::write(dir, &sealer, &found, file)?.to_human();
        let file = file.display();
        writeln!(output, "\nwrote {file}, encrypted with this key: {key}")?;
    }
    if !args.changes() {
        return Ok(found.problems.is_empty());
    }
    let done = change(args, &sealer, &found)?;
    for line in &done {
        writeln!(output, "{line}")?;
    }
    let after = check_integrity(dir, &sealer);
    writeln!(output)?;
    show(dir, &sealer, &after, output)?;
    Ok(after.problems.is_empty())
}

/// The operator's key. It is not a command-line argument, because every user of the host can read
/// those.
fn unlock_key(
    args: &RecoverArgs,
    input: &mut dyn BufRead,
) -> Result<Option<SecretKey>, RecoverError> {
    if !args.unlock_key_stdin {
        return Ok(None);
    }
    let mut line = String::new();
    input.read_line(&mut line)?;
    let key = line.trim().parse().map_err(|_| RecoverError::UnlockKey)?;
    Ok(Some(key))
}

/// Opens the state without checking it, because parts of it may be damaged.
fn open(dir: &Path, sealer: &Sealer) -> Result<StateDb, RecoverError> {
    let path = database_file(dir);
    let database = Database::open(&path).map_err(|source| StateError::Database {
        path: path.clone(),
        source,
    })?;
    let db = StateDb::of(database, dir, sealer.clone());
    Ok(db.map_err(|source| StateError::Value { path, source })?)
}

/// Makes the requested changes. Returns one line for each.
fn change(
    args: &RecoverArgs,
    sealer: &Sealer,
    found: &IntegrityReport,
) -> Result<Vec<String>, RecoverError> {
    let plan = plan(found, args.truncate_corrupt_tail)?;
    let db = open(&args.state_dir, sealer)?;
    let contents = Contents::read_until(&db, plan.base.as_ref(), plan.end)?;
    if args.force_new_cluster {
        let sole_member = sole_member(args, found, &contents, &sealer.node_keys())?;
        let this = force_new_cluster(&db, contents, &sole_member, now())?;
        return Ok(vec![format!(
            "made a cluster with one manager: raft number {}, node {}, reached at {}",
            this.raft_id, this.member.node_id, this.member.addr
        )]);
    }
    repair(&db, found, &plan, &contents)
}

/// Repairs the log and the snapshots so that a manager can start with them.
fn repair(
    db: &StateDb,
    found: &IntegrityReport,
    plan: &Plan,
    contents: &Contents,
) -> Result<Vec<String>, RecoverError> {
    let mut done = Vec::new();
    if plan.needs_new_cluster {
        return Err(Refusal::NeedsNewCluster.into());
    }
    if plan.lossy && contents.members().count() > 1 {
        return Err(Refusal::OthersKnowMore {
            managers: contents.members().count(),
        }
        .into());
    }
    let intact = found.snapshots.iter().filter(|(_, wrong)| wrong.is_none());
    let intact: Vec<_> = intact.map(|(stored, _)| stored.clone()).collect();
    if intact.len() != found.snapshots.len() {
        db.change_snapshots(|all| {
            *all = intact;
            Some(())
        })?;
        done.push("deleted damaged snapshots".to_owned());
    }
    if let Some(upto) = plan.purge {
        db.purge(upto.index, &upto)?;
        done.push(format!(
            "dropped entries up to {}: the snapshot contains them",
            upto.index
        ));
    }
    if plan.lossy {
        db.truncate(plan.end)?;
        done.push(format!("dropped the log from entry {} on", plan.end));
    }
    if done.is_empty() {
        done.push("nothing had to be repaired".to_owned());
    }
    Ok(done)
}

/// The node that becomes the only manager: the one that the certificate names, or else the one in
/// the member record.
fn sole_member(
    args: &RecoverArgs,
    found: &IntegrityReport,
    contents: &Contents,
    node_keys: &NodeKeys,
) -> Result<SoleMember, RecoverError> {
    let certificates = |reason: String| RecoverError::Certificates {
        dir: args.certificates.clone(),
        reason,
    };
    let credentials = Credentials::load_with(&args.certificates, node_keys)
        .map_err(|error| certificates(error.to_string()))?;
    let node_id: NodeId = match (credentials, &found.member) {
        (Some(credentials), _) => {
            let identity = Identity::new(&credentials);
            let identity = identity.map_err(|error| certificates(error.to_string()))?;
            identity.this_node().node_id
        }
        (None, Some(this)) => this
            .member
            .node_id
            .parse()
            .map_err(|_malformed| certificates("the member record names no node".to_owned()))?,
        (None, None) => {
            return Err(certificates(
                "there is no certificate that says which node this is; name the directory with --certificates"
                    .to_owned(),
            ));
        }
    };
    let known = contents
        .members()
        .find(|(_, member)| member.node_id == node_id.as_str());
    let recorded = found.member.as_ref().map(|this| &this.member.addr);
    let addr = recorded.or_else(|| known.map(|(_, member)| &member.addr));
    let addr = args
        .advertise_addr
        .or_else(|| addr.and_then(|addr| addr.parse().ok()));
    Ok(SoleMember {
        raft_id: new_raft_id(&mut SystemRandom),
        node_id,
        addr: addr.ok_or(Refusal::NoAddress)?,
        listen_addr: args
            .listen_addr
            .or_else(|| found.member.as_ref().map(|this| this.listen_addr))
            .unwrap_or(DEFAULT_LISTEN),
    })
}
