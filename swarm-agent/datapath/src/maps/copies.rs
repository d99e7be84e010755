//! Writes a plan into tables that exist twice, without ever writing a copy that a program reads.
//!
//! ```text
//!                    caller                           thread
//! the table itself   read by programs                 │ grace period │ written │ read by programs
//! alternate copy     written          │ read by programs                       │ grace period
//!                                    flip                                     flip
//! ```
//!
//! A plan counts from the first flip on, all at once. At rest the programs read the table itself, so
//! its pin shows what they see.

use std::collections::BTreeMap;
use std::fmt;

use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{Ordering::SeqCst, fence};
use std::thread::{self, JoinHandle};

use aya::maps::MapError;
use swarm_abi::layout::{LAYOUT_HASH, SCHEMA_VERSION};
use swarm_abi::maps::{Meta, names};
use swarm_agent_core::datapath::diff;

use crate::bpf::{bpffs, syscall};
use crate::error::{StoreError, failed, io_failed};
use crate::maps::tables::{ForEachTable, Ipsec, Table};

/// Which copy: the table itself, or the alternate one.
const OWN: usize = 0;
const ALTERNATE: usize = 1;

type Write = Box<dyn Fn(&Maps, usize) -> Result<(), StoreError> + Send>;

/// Both copies of all tables.
pub(super) struct Copies {
    maps: Arc<Maps>,
    /// What was written to the alternate copy since the last flip.
    unpublished: Vec<Write>,
    state: State,
}

enum State {
    /// The copies may differ in any way: another process wrote them last, or a write has failed.
    Unknown,
    /// A thread repeats the last plan in the tables themselves.
    Settling(JoinHandle<Result<(), StoreError>>),
    /// No program reads the alternate copy, and it differs only by what is unpublished.
    Settled,
}

impl fmt::Debug for Copies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Copies").finish_non_exhaustive()
    }
}

impl Copies {
    pub(super) fn open(bpffs: &Path) -> Result<Self, StoreError> {
        let open = |name: &'static str, prefix: &str| {
            let pin = bpffs::pin_of(bpffs, &format!("{prefix}{name}"));
            syscall::open_pinned(&pin).map_err(io_failed(name, "open"))
        };
        let both = |name| Ok((name, [open(name, "")?, open(name, names::ALTERNATE)?]));
        let maps = Maps {
            tables: (names::TABLES.into_iter().map(both)).collect::<Result<_, _>>()?,
            meta: open(names::META, "")?,
        };
        Ok(Self {
            maps: Arc::new(maps),
            unpublished: Vec::new(),
            state: State::Unknown,
        })
    }

    pub(super) fn meta(&self) -> Result<Meta, StoreError> {
        self.maps.meta()
    }

    /// A table as the programs see it, with what is unpublished.
    pub(super) fn entries<T: Table>(&self) -> Result<BTreeMap<T::Key, T::Value>, StoreError> {
        let is_alternate = !self.unpublished.is_empty() || self.meta()?.is_alternate();
        self.maps.entries::<T>(is_alternate.into())
    }

    /// Writes an entry or removes it. Programs see that after [`Self::publish`].
    pub(super) fn write<T: Table>(
        &mut self,
        key: &T::Key,
        value: Option<&T::Value>,
    ) -> Result<(), StoreError> {
        self.settle()?;
        if T::NAME == names::IPSEC {
            self.set_flag(Meta::NO_IPSEC, false)?;
        }
        let (key, value) = (T::kernel_key(key), value.map(T::kernel_value));
        let write = move |maps: &Maps, copy| maps.write::<T>(copy, &key, value.as_ref());
        write(&self.maps, ALTERNATE)?;
        self.unpublished.push(Box::new(write));
        Ok(())
    }

    /// Has the programs see all that was written, and invalidates their caches. Returns the new
    /// generation.
    pub(super) fn publish(&mut self) -> Result<u64, StoreError> {
        self.settle()?;
        self.maps.note_empty_tables()?;
        if self.unpublished.is_empty() {
            return self.maps.flip(2, 1);
        }
        let generation = self.maps.flip(1, 1)?;
        let (maps, writes) = (self.maps.clone(), std::mem::take(&mut self.unpublished));
        let repeat = move || {
            maps.wait_for_programs()?;
            writes.iter().try_for_each(|write| write(&maps, OWN))?;
            maps.flip(1, 0)?;
            maps.wait_for_programs()?;
            maps.note_empty_tables()
        };
        let thread = thread::Builder::new().name("tables".into()).spawn(repeat);
        self.state = thread.map_or(State::Unknown, State::Settling);
        Ok(generation)
    }

    /// Sets or clears one of [`Meta::flags`], and waits until all programs see that.
    pub(super) fn set_flag(&mut self, flag: u32, is_set: bool) -> Result<(), StoreError> {
        self.settle()?;
        if self.maps.set_flag(flag, is_set)? {
            self.maps.wait_for_programs()?;
        }
        Ok(())
    }

    /// Waits until the tables themselves have the last plan, and the alternate copy may be written.
    pub(super) fn settle(&mut self) -> Result<(), StoreError> {
        let is_settled = match std::mem::replace(&mut self.state, State::Unknown) {
            State::Settled => true,
            State::Settling(thread) => thread.join().is_ok_and(|result| result.is_ok()),
            State::Unknown => false,
        };
        if !is_settled {
            self.maps.synchronise()?;
        }
        self.state = State::Settled;
        Ok(())
    }
}

impl Drop for Copies {
    /// Another writer may follow.
    fn drop(&mut self) {
        if matches!(self.state, State::Settling(_))
            && let Err(error) = self.settle()
        {
            tracing::warn!(%error, "the pinned tables lack the last plan; the programs have it");
        }
    }
}

struct Maps {
    tables: BTreeMap<&'static str, [OwnedFd; 2]>,
    meta: OwnedFd,
}

impl Maps {
    fn table<T: Table>(&self, copy: usize) -> Result<BorrowedFd<'_>, StoreError> {
        let copies = self.tables.get(T::NAME).ok_or(MapError::ElementNotFound);
        Ok(copies.map_err(failed(T::NAME, "find"))?[copy].as_fd())
    }

    fn meta(&self) -> Result<Meta, StoreError> {
        let meta = syscall::lookup(self.meta.as_fd(), &0_u32);
        Ok((meta.map_err(io_failed(names::META, "read"))?).unwrap_or_default())
    }

    /// Raises the numbers in `meta`, and returns the generation.
    fn flip(&self, flips: u32, plans: u64) -> Result<u64, StoreError> {
        let before = self.meta()?;
        let meta = Meta {
            layout_hash: LAYOUT_HASH,
            generation: before.generation + plans,
            schema_version: SCHEMA_VERSION,
            flips: before.flips.wrapping_add(flips),
            ..before
        };
        // A system call is no barrier: on arm64 this store could overtake those to the tables.
        fence(SeqCst);
        let written = syscall::update(self.meta.as_fd(), &0_u32, &meta);
        written.map_err(io_failed(names::META, "write"))?;
        Ok(meta.generation)
    }

    /// Returns whether the flag has changed.
    fn set_flag(&self, flag: u32, is_set: bool) -> Result<bool, StoreError> {
        let before = self.meta()?;
        let flags = before.flags & !flag | if is_set { flag } else { 0 };
        if flags != before.flags {
            let written = syscall::update(self.meta.as_fd(), &0_u32, &Meta { flags, ..before });
            written.map_err(io_failed(names::META, "write"))?;
        }
        Ok(flags != before.flags)
    }

    /// Spares the programs their lookups in a table whose copies are both empty.
    fn note_empty_tables(&self) -> Result<(), StoreError> {
        let is_empty = |copy| {
            let first =
                syscall::is_empty::<<Ipsec as Table>::KernelKey>(self.table::<Ipsec>(copy)?);
            first.map_err(io_failed(names::IPSEC, "read"))
        };
        if is_empty(OWN)? && is_empty(ALTERNATE)? {
            self.set_flag(Meta::NO_IPSEC, true)?;
        }
        Ok(())
    }

    fn wait_for_programs(&self) -> Result<(), StoreError> {
        let waited = syscall::wait_for_programs(self.meta.as_fd());
        waited.map_err(io_failed(names::META, "wait for the readers of"))
    }

    fn entries<T: Table>(&self, copy: usize) -> Result<BTreeMap<T::Key, T::Value>, StoreError> {
        let all = syscall::entries(self.table::<T>(copy)?).map_err(io_failed(T::NAME, "read"))?;
        let decode = |(key, value)| (T::key(key), T::value(value));
        Ok(all.into_iter().map(decode).collect())
    }

    fn write<T: Table>(
        &self,
        copy: usize,
        key: &T::KernelKey,
        value: Option<&T::KernelValue>,
    ) -> Result<(), StoreError> {
        let table = self.table::<T>(copy)?;
        match value {
            Some(value) => syscall::update(table, key, value).map_err(io_failed(T::NAME, "write")),
            None => syscall::delete(table, key).map_err(io_failed(T::NAME, "remove from")),
        }
    }

    /// Makes the copy that programs do not read equal to the other, and leaves them with the tables
    /// themselves.
    fn synchronise(&self) -> Result<(), StoreError> {
        self.wait_for_programs()?;
        let is_alternate = self.meta()?.is_alternate();
        let (from, to) = if is_alternate {
            (ALTERNATE, OWN)
        } else {
            (OWN, ALTERNATE)
        };
        Synchronise(self, from, to).visit_all()?;
        if is_alternate {
            self.flip(1, 0)?;
            self.wait_for_programs()?;
        }
        Ok(())
    }
}

/// Copies from one copy to the other.
struct Synchronise<'a>(&'a Maps, usize, usize);

impl ForEachTable for Synchronise<'_> {
    type Error = StoreError;

    fn visit<T: Table>(&mut self) -> Result<(), StoreError> {
        let Self(maps, from, to) = *self;
        let delta = diff(&maps.entries::<T>(from)?, &maps.entries::<T>(to)?);
        for key in &delta.removals {
            maps.write::<T>(to, &T::kernel_key(key), None)?;
        }
        delta.puts.iter().try_for_each(|(key, value)| {
            maps.write::<T>(to, &T::kernel_key(key), Some(&T::kernel_value(value)))
        })
    }
}
