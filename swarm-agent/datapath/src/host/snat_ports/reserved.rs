//! Keeps the SNAT ports and the published ports in `ip_local_reserved_ports`. Linux then gives them
//! only to processes that bind one explicitly.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read as _};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use super::{ephemeral_range, left_to_host};

/// More than a list of all ports, each with a comma.
const LIST_LEN: usize = 6 * 65_536;
const RESERVED: &str = "/proc/sys/net/ipv4/ip_local_reserved_ports";

/// The agent's part of the reserved ports of this network namespace.
#[derive(Debug)]
pub(crate) struct Reserved {
    /// Lists `ours` for the next agent. Like the kernel's list, it need not survive a reboot.
    record: PathBuf,
    snat: BTreeSet<u16>,
    published: BTreeSet<u16>,
    /// The spill ports in the host's ephemeral range. The host has them until a task uses one.
    spill: BTreeSet<u16>,
    has_spilled: bool,
    /// Whether the kernel's list lacks a change.
    is_stale: bool,
    /// The ports that the agent has reserved, and no operator before it.
    ours: BTreeSet<u16>,
}

impl Reserved {
    /// Reserves the SNAT ports in place of what an earlier agent has reserved.
    pub(super) fn take(record: PathBuf, snat: BTreeSet<u16>, spill: BTreeSet<u16>) -> Self {
        let ours = read_list(&fs::read_to_string(&record).unwrap_or_default());
        let mut reserved = Self {
            record,
            snat,
            published: BTreeSet::new(),
            // The earlier agent's finding holds until the first sweep.
            has_spilled: ours.intersection(&spill).count() > spill.len() / 2,
            spill,
            is_stale: true,
            ours,
        };
        reserved.update();
        reserved
    }

    /// Reserves these published ports in place of the former ones. A process that got one by chance
    /// would keep it from its service.
    pub(crate) fn follow(&mut self, published: BTreeSet<u16>) {
        self.is_stale |= self.published != published;
        self.published = published;
        self.update();
    }

    /// Reserves the spill ports while one is among the ports in `used`. `bind` without a port prefers
    /// them (`inet_csk_find_open_port`), and that socket could not connect to the tasks' server.
    pub(crate) fn follow_flows(&mut self, used: &BTreeSet<u16>) {
        let has_spilled = !used.is_disjoint(&self.spill);
        self.is_stale |= self.has_spilled != has_spilled;
        self.has_spilled = has_spilled;
        self.update();
    }

    fn update(&mut self) {
        if !self.is_stale {
            return;
        }
        match self.write() {
            Ok(()) => self.is_stale = false,
            Err(error) => {
                tracing::warn!(finding = "retry", %error, file = RESERVED, "cannot reserve the SNAT ports and the published ports");
            }
        }
    }

    fn write(&mut self) -> io::Result<()> {
        let others = &read_list(&reserved()?) - &self.ours;
        let ephemeral = ephemeral_range();
        let mut all = with_ports(&others | &self.snat, &self.published, &ephemeral);
        if self.has_spilled {
            all = with_ports(all, &self.spill, &ephemeral);
        }
        fs::write(RESERVED, write_list(&all))?;
        self.ours = &all - &others;
        fs::write(&self.record, write_list(&self.ours))
    }
}

/// Adds `more` ports, the lowest first, as far as the host keeps enough `ephemeral` ports. A
/// published range may cover them all, and then no process of the host could open a connection.
fn with_ports(
    mut reserved: BTreeSet<u16>,
    more: &BTreeSet<u16>,
    ephemeral: &RangeInclusive<u16>,
) -> BTreeSet<u16> {
    let free = ephemeral.clone().filter(|port| !reserved.contains(port));
    let spare = free.count().saturating_sub(left_to_host(ephemeral));
    let (inside, outside): (Vec<u16>, Vec<u16>) = more
        .difference(&reserved)
        .partition(|port| ephemeral.contains(port));
    reserved.extend(inside.into_iter().take(spare).chain(outside));
    reserved
}

/// The list of reserved ports. The kernel gives it to a single read only, and `fs::read_to_string`
/// begins with 32 bytes.
fn reserved() -> io::Result<String> {
    let mut text = vec![0; LIST_LEN];
    let length = fs::File::open(RESERVED)?.read(&mut text)?;
    text.truncate(length);
    String::from_utf8(text).map_err(io::Error::other)
}

/// Reads `8080,10000-32767`.
fn read_list(text: &str) -> BTreeSet<u16> {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
    };
    text.trim().split(',').filter_map(range).flatten().collect()
}

/// The reverse of [`read_list`]. An empty list is a line without anything, as the kernel ignores an
/// empty text.
fn write_list(ports: &BTreeSet<u16>) -> String {
    let mut ranges: Vec<(u16, u16)> = Vec::new();
    for port in ports {
        match ranges.last_mut() {
            Some((_, last)) if last.checked_add(1) == Some(*port) => *last = *port,
            _ => ranges.push((*port, *port)),
        }
    }
    let texts = ranges.iter().map(|(first, last)| format!("{first}-{last}"));
    texts.collect::<Vec<_>>().join(",") + "\n"
}

#[cfg(test)]
mod tests {
    use nix::sched::{CloneFlags, unshare};

    use super::*;

    #[test]
    fn a_list_of_ports_is_written_as_it_is_read() {
        let ports = read_list("8080,10000-10002,10003\n");
        assert_eq!(ports.len(), 5);
        assert_eq!(write_list(&ports), "8080-8080,10000-10003\n");
        assert_eq!(write_list(&read_list("\n")), "\n");
    }

    #[test]
    #[ignore = "needs root"]
    fn only_the_agents_ports_come_and_go_in_a_long_list_also_over_a_restart() {
        unshare(CloneFlags::CLONE_NEWNET).unwrap(); // for this thread
        let record = std::env::temp_dir().join(format!("swarm-reserved-{}", std::process::id()));
        let others: Vec<String> = (0..40).map(|at| (5_000 + 2 * at).to_string()).collect();
        let others = others.join(",");
        fs::write(RESERVED, &others).unwrap();
        let mut ports = Reserved::take(record.clone(), read_list("10000-32767"), BTreeSet::new());
        for (published, more) in [("80,5002,20000", "80,"), ("", ""), ("81,5002", "81,")] {
            ports.follow(read_list(published));
            assert_eq!(
                reserved().unwrap().trim(),
                format!("{more}{others},10000-32767")
            );
        }
        Reserved::take(record.clone(), read_list("50000-60000"), BTreeSet::new());
        fs::remove_file(record).unwrap();
        assert_eq!(reserved().unwrap().trim(), format!("{others},50000-60000"));
    }

    #[test]
    fn a_published_range_leaves_the_host_ports_for_its_own_connections() {
        for (published, expected) in [
            ("80,49152-65535", "80,49152-65535"),
            ("1024-65535", "1024-52807,61000-65535"),
        ] {
            let all = with_ports(BTreeSet::new(), &read_list(published), &(32_768..=60_999));
            assert_eq!(write_list(&all), write_list(&read_list(expected)));
        }
    }
}
