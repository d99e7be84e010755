//! Puts both copies of each table into the array through which the programs reach them.

use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::thread;

use aya::Ebpf;
use aya::maps::{Map, MapError};
use swarm_abi::maps::names;

use crate::bpf::syscall;
use crate::error::{StoreError, failed};

/// Must be called before the programs of a loaded object run.
pub fn link_tables(ebpf: &Ebpf) -> Result<(), StoreError> {
    let map = |prefix: &str, name: &str| -> Result<BorrowedFd<'_>, MapError> {
        let Some(Map::HashMap(data) | Map::LpmTrie(data) | Map::ArrayOfMaps(data)) =
            ebpf.map(&format!("{prefix}{name}"))
        else {
            return Err(MapError::ElementNotFound);
        };
        Ok(data.fd().as_fd())
    };
    let link = |name, index: u32, prefix| {
        let copy = map(prefix, name)?.as_raw_fd();
        syscall::update(map(names::COPIES, name)?, &index, &copy).map_err(MapError::IoError)
    };
    // Each write waits for an RCU grace period, some 10 ms. Threads share one.
    thread::scope(|scope| {
        let copies = names::TABLES.map(|name| [(name, 0, ""), (name, 1, names::ALTERNATE)]);
        let threads: Vec<_> = (copies.into_iter().flatten())
            .map(|(name, index, prefix)| (name, scope.spawn(move || link(name, index, prefix))))
            .collect();
        threads.into_iter().try_for_each(|(name, thread)| {
            let linked = thread.join().unwrap_or(Err(MapError::ElementNotFound));
            linked.map_err(failed(name, "link"))
        })
    })
}
