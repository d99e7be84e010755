//! `swarm-agent datapath capture`: the packets that the programs see, for Wireshark and tcpdump.
//!
//! The format is pcapng (draft-ietf-opsawg-pcapng). Each program is two interfaces in it:
//! `tc_task_ingress in` has the packets before the program, and `tc_task_ingress out` after it.

use std::{
    fs::File,
    io::{self, IsTerminal as _, Write},
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, bail};
use nix::time::{ClockId, clock_gettime};
use swarm_abi::{
    maps::{FRAME_BYTES, Frame, Traced},
    verdict::Program,
};
use swarm_agent_datapath::inspect::trace::Watch;

use super::{
    interrupt::Interrupt,
    trace::{kernel_filter, sides},
};
use crate::{
    cli::{PacketFilter, output::BrokenPipe},
    config::Options,
    inspect::Inspector,
};

/// The programs that work on packets.
const PROGRAMS: [Program; 2] = [Program::TaskIngress, Program::UnderlayIngress];

/// Writes until interrupted.
pub(super) fn run(
    options: &Options,
    filter: &PacketFilter,
    file: Option<&Path>,
) -> anyhow::Result<()> {
    let (bpffs, names) = (&options.bpffs, &Inspector::open(options)?.names);
    let mut sides = sides(names, filter)?;
    for side in &mut sides {
        // The programs select by address alone, and frames are not filtered here.
        if side.addresses.len() != 1 && !side.is_any() {
            bail!("cannot capture a service with several addresses: name a task or an address");
        }
        side.ports.clear();
    }
    if let Some(other) = filter.programs.iter().find(|one| !PROGRAMS.contains(one)) {
        bail!("{other} copies no packets; `datapath trace` shows what it decides");
    }
    let interrupt = Interrupt::catch()?;
    let traced = kernel_filter(names, filter, &sides, Traced::COPIED)?;
    let frames = Watch::<Frame>::open(bpffs, traced)?;
    let mut out: Box<dyn Write> = match file {
        Some(path) => Box::new(File::create(path).with_context(|| path.display().to_string())?),
        None if io::stdout().is_terminal() => {
            bail!(
                "refusing to write pcapng to a terminal: use --write FILE, or pipe to `tcpdump -r -`"
            )
        }
        None => Box::new(io::stdout().lock()),
    };
    write(&mut out, &header())?;
    let running = Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC)?);
    let boot = SystemTime::UNIX_EPOCH.elapsed()?.saturating_sub(running);
    interrupt.follow(frames, |frame| write(&mut out, &packet(&frame, boot)))
}

fn write(out: &mut impl Write, bytes: &[u8]) -> anyhow::Result<()> {
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(BrokenPipe.into()),
        written => written.context("cannot write the capture"),
    }
}

/// The section header and the interfaces.
fn header() -> Vec<u8> {
    const SECTION: u32 = 0x0a0d_0d0a;
    const BYTE_ORDER: u32 = 0x1a2b_3c4d;
    const VERSION: u32 = 1;
    const LENGTH_UNKNOWN: u32 = u32::MAX;
    let words = [BYTE_ORDER, VERSION, LENGTH_UNKNOWN, LENGTH_UNKNOWN];
    let mut all = block(SECTION, &words, &[]);
    for program in PROGRAMS {
        for direction in ["in", "out"] {
            all.extend(interface(&format!("{program} {direction}")));
        }
    }
    all
}

fn interface(name: &str) -> Vec<u8> {
    const INTERFACE: u32 = 1;
    const ETHERNET: u32 = 1;
    const NAME: u16 = 2;
    const NANOSECONDS: [u8; 8] = [9, 0, 1, 0, 9, 0, 0, 0];
    let length = u16::try_from(name.len()).unwrap_or_default();
    let mut options = [NAME.to_le_bytes(), length.to_le_bytes()].concat();
    options.extend(name.as_bytes());
    options.resize(options.len().next_multiple_of(4), 0);
    options.extend(NANOSECONDS);
    options.extend([0; 4]); // the end of the options
    let longest = u32::try_from(FRAME_BYTES).unwrap_or_default();
    block(INTERFACE, &[ETHERNET, longest], &options)
}

fn packet(frame: &Frame, boot: Duration) -> Vec<u8> {
    const PACKET: u32 = 6;
    let place = PROGRAMS
        .iter()
        .zip(0..)
        .find(|(program, _)| program.index() == frame.program);
    let interface = place.map_or(0, |(_, place)| 2 * place) + frame.is_after;
    let time = (boot + Duration::from_nanos(frame.time_ns)).as_nanos();
    let half = |bits: u128| u32::try_from(bits & u128::from(u32::MAX)).unwrap_or_default();
    let words = [
        interface,
        half(time >> 32),
        half(time),
        frame.copied,
        frame.length,
    ];
    let bytes = usize::try_from(frame.copied).unwrap_or_default();
    block(PACKET, &words, frame.bytes.get(..bytes).unwrap_or_default())
}

/// A block in little-endian byte order: its type and length, its content padded to four bytes, and
/// its length again.
fn block(kind: u32, words: &[u32], rest: &[u8]) -> Vec<u8> {
    let padded = rest.len().next_multiple_of(4);
    let length = u32::try_from(12 + 4 * words.len() + padded).unwrap_or_default();
    let mut block = [kind.to_le_bytes(), length.to_le_bytes()].concat();
    block.extend(words.iter().flat_map(|word| word.to_le_bytes()));
    block.extend(rest);
    block.resize(block.len() + padded - rest.len(), 0);
    block.extend(length.to_le_bytes());
    block
}
