//! The number of a lab and its owner. A lab claims number N by renaming a prepared directory to
//! `/tmp/swarm-lab/N`, which fails when N is taken. The directory names the process that owns the
//! lab; when that process has ended, the next lab takes the stale one down.

use std::{
    fs, io,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process,
};

use anyhow::{Context as _, bail};
use nix::{
    libc::ESRCH,
    sys::stat::{Mode, umask},
};

use super::teardown;

/// Directory of all labs; short, because unix socket paths must be.
const DIRECTORY: &str = "/tmp/swarm-lab";

/// Content of the owner file of a lab that is kept after its process has ended.
const KEPT: &str = "kept";

/// The names and addresses of one lab.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Slot {
    number: u8,
    pub(super) directory: PathBuf,
    pub(super) is_public: bool,
}

impl Slot {
    fn new(number: u8) -> Self {
        Self {
            number,
            directory: Path::new(DIRECTORY).join(number.to_string()),
            is_public: false,
        }
    }

    /// All namespaces of a lab begin with this.
    pub(super) fn prefix(&self) -> String {
        format!("swlab{}-", self.number)
    }

    pub(super) fn namespace(&self, role: &str) -> String {
        format!("{}{role}", self.prefix())
    }

    pub(super) const fn ip(&self, last: u8) -> Ipv4Addr {
        let [first, second] = if self.is_public { [198, 18] } else { [10, 77] };
        Ipv4Addr::new(first, second, self.number, last)
    }

    fn owner(&self) -> PathBuf {
        self.directory.join("owner")
    }
}

/// A claimed slot; dropping it takes the lab down.
#[derive(Debug)]
pub(super) struct Claim {
    pub(super) slot: Slot,
    kept: bool,
}

impl Claim {
    pub(super) fn new() -> anyhow::Result<Self> {
        let _lock = lock()?;
        let prepared = Path::new(DIRECTORY).join("new");
        fs::create_dir_all(&prepared)?;
        fs::write(prepared.join("owner"), Owner::this_process()?.to_string())?;
        for number in 1..=250 {
            let slot = Slot::new(number);
            match fs::rename(&prepared, &slot.directory) {
                Ok(()) => return Ok(Self { slot, kept: false }),
                Err(error) if is_taken(&error) => {}
                Err(error) => return Err(error).context(DIRECTORY),
            }
        }
        fs::remove_dir_all(&prepared)?;
        bail!("250 labs are running; see {DIRECTORY}")
    }

    /// Leaves the lab to be taken down by [`stop_kept`].
    pub(super) fn keep(mut self) -> anyhow::Result<()> {
        fs::write(self.slot.owner(), KEPT)?;
        self.kept = true;
        Ok(())
    }
}

impl Drop for Claim {
    #[expect(
        clippy::print_stderr,
        reason = "a drop has no other way to say what it left behind"
    )]
    fn drop(&mut self) {
        if self.kept {
            return;
        }
        let panics = super::panics::find(&self.slot.directory);
        if let Err(error) = teardown::remove(&self.slot) {
            eprintln!("lab {} is not wholly gone: {error:#}", self.slot.number);
        }
        for panic in &panics {
            eprintln!("panic in {panic}");
        }
        assert!(
            panics.is_empty() || std::thread::panicking(),
            "the lab's logs have panics: {panics:?}"
        );
    }
}

fn is_taken(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::AlreadyExists
    )
}

/// Takes down the labs of processes that are gone. Every lab does it when it starts; whoever
/// ended such a process on purpose does it right away.
pub fn remove_stale() -> anyhow::Result<()> {
    remove_if(Owner::is_gone).map(drop)
}

/// Takes down labs that were kept, and stale ones; gives how many.
pub fn stop_kept() -> anyhow::Result<usize> {
    remove_if(|owner| Ok(*owner == Owner::Kept || owner.is_gone()?))
}

fn remove_if(is_over: fn(&Owner) -> anyhow::Result<bool>) -> anyhow::Result<usize> {
    let _lock = lock()?;
    let mut removed = 0;
    for (slot, owner) in labs()? {
        if is_over(&owner)? {
            teardown::remove(&slot)
                .with_context(|| format!("what an earlier run left of {}*", slot.prefix()))?;
            removed += 1;
        }
    }
    Ok(removed)
}

/// Held while a number is claimed, and while stale labs are sought. Otherwise a new lab could take
/// the number of one whose owner is then found gone, and be taken down in its place.
fn lock() -> anyhow::Result<fs::File> {
    // Managers and containers are not root, and must reach the files that a lab makes for them.
    umask(Mode::S_IWGRP | Mode::S_IWOTH);
    fs::create_dir_all(DIRECTORY).context(DIRECTORY)?;
    let directory = fs::File::open(DIRECTORY).context(DIRECTORY)?;
    directory.lock().context(DIRECTORY)?;
    Ok(directory)
}

fn labs() -> anyhow::Result<Vec<(Slot, Owner)>> {
    let mut labs = Vec::new();
    for entry in fs::read_dir(DIRECTORY).context(DIRECTORY)? {
        let name = entry?.file_name();
        let Some(number) = name.to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };
        let slot = Slot::new(number);
        match fs::read_to_string(slot.owner()) {
            Ok(text) => labs.push((slot, Owner::parse(&text))),
            // Another process is taking it down at the moment.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error).context(DIRECTORY),
        }
    }
    Ok(labs)
}

/// The owner of a lab: a process, by its number and start time, because numbers are reused.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Owner {
    Process {
        pid: u32,
        started_ticks: u64,
    },
    /// No process owns the lab: it is kept on purpose.
    Kept,
}

impl Owner {
    fn this_process() -> anyhow::Result<Self> {
        let pid = process::id();
        let started_ticks = start_ticks(pid)?.context("this process is not in /proc")?;
        Ok(Self::Process { pid, started_ticks })
    }

    fn parse(text: &str) -> Self {
        let mut numbers = text.split_whitespace();
        let pid = numbers.next().and_then(|word| word.parse().ok());
        let ticks = numbers.next().and_then(|word| word.parse().ok());
        match (pid, ticks) {
            (Some(pid), Some(started_ticks)) => Self::Process { pid, started_ticks },
            _ => Self::Kept,
        }
    }

    fn is_gone(&self) -> anyhow::Result<bool> {
        match self {
            Self::Process { pid, started_ticks } => {
                Ok(start_ticks(*pid)?.is_none_or(|ticks| ticks != *started_ticks))
            }
            Self::Kept => Ok(false),
        }
    }
}

impl std::fmt::Display for Owner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Process { pid, started_ticks } => write!(f, "{pid} {started_ticks}"),
            Self::Kept => f.write_str(KEPT),
        }
    }
}

/// When a process started, in clock ticks since boot (field 22 of `/proc/PID/stat`).
fn start_ticks(pid: u32) -> anyhow::Result<Option<u64>> {
    match fs::read_to_string(format!("/proc/{pid}/stat")) {
        // The second field is the command's name in brackets and may hold anything.
        Ok(stat) => {
            let after_name = stat.rsplit(')').next().unwrap_or_default();
            let ticks = after_name
                .split_whitespace()
                .nth(19)
                .context("no start time in stat")?;
            Ok(Some(ticks.parse()?))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.raw_os_error() == Some(ESRCH) => Ok(None),
        Err(error) => Err(error).context("/proc"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labs_of_one_process_are_claimed_at_the_same_time() {
        let claims = std::thread::scope(|scope| {
            let claims = [(); 8].map(|()| scope.spawn(|| Claim::new().unwrap()));
            claims.map(|claim| claim.join().unwrap())
        });
        let numbers: std::collections::BTreeSet<u8> =
            claims.iter().map(|claim| claim.slot.number).collect();
        assert_eq!(numbers.len(), claims.len());
    }

    #[test]
    fn an_owner_survives_its_file() {
        let own = Owner::this_process().unwrap();
        assert_eq!(Owner::parse(&own.to_string()), own);
        assert_eq!(Owner::parse(KEPT), Owner::Kept);
        assert!(!own.is_gone().unwrap());
    }

    #[test]
    fn a_process_of_the_same_number_but_another_start_is_gone() {
        let Owner::Process { pid, started_ticks } = Owner::this_process().unwrap() else {
            panic!("this is a process");
        };
        let earlier = Owner::Process {
            pid,
            started_ticks: started_ticks - 1,
        };
        assert!(earlier.is_gone().unwrap());
    }
}
