//! A host with a program in its driver, and how its time for a frame is measured.

use std::{collections::BTreeMap, iter, time::Duration};

use anyhow::{Context as _, Result, ensure};
use aya::{
    programs::{Program, ProgramInfo, Xdp},
    sys::{Stats, enable_stats},
};
use swarm_testkit::{connection::DEADLINE, netns::offload, wait};
use swarm_tests_bpf::{
    cluster::mac_address,
    live::{Always, Bursts, attach, receive},
    netns::Netns,
    world::NODE_A,
};

use super::flows::{self, Frame, Replies};
use crate::{datapath::programs::ns_per_run, table::Median};

/// The contender that drops every frame at once.
pub(super) const NOTHING: &str = "nothing";
/// Turns of each contender per round and [`Part`]. The figures are differences between contenders,
/// and turns of a few milliseconds let a change of the machine's speed hit all of them alike.
const TURNS: usize = 40;

/// A host's interface `under0` with a program in its driver, and the other end of its cable, `to-a`.
/// Each program has a host of its own, because replacing one takes longer than a turn.
pub(super) struct Wire {
    program: Xdp,
    bursts: Bursts,
    /// Drops what the host has forwarded.
    sink: Xdp,
}

impl Wire {
    pub(super) fn new(host: &Netns, beyond: &Netns, mut program: Xdp) -> Result<Self> {
        attach(host, "under0", &mut program)?;
        let sink = receive(beyond, "to-a", Always::Drop)?;
        // As on a real wire, checksums are complete. Frames are not merged, so each one counts.
        offload(host, "under0", "tx off gro off")?;
        offload(beyond, "to-a", "tx off gro off")?;
        Ok(Self {
            program,
            bursts: Bursts::new(beyond, "to-a", &mac_address(NODE_A))?,
            sink,
        })
    }
}

/// Where a program forwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hook {
    Tc,
    Xdp,
}

/// What the frames are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Case {
    /// Segments of so many established flows in turn.
    Flows(u32),
    /// Segments of one flow, each of which wakes the driver. All others come in bursts.
    Singly,
    /// Each opens a flow.
    Syn,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    /// All of a packet's path. This decides how many packets a core can forward.
    Whole,
    /// Only the time in the eBPF program, which the veth pair's noise does not reach.
    Program,
}

/// The frames of a case. Each turn takes the next ones.
pub(super) struct Traffic {
    case: Case,
    frames: Box<dyn Iterator<Item = Frame>>,
    /// How many frames of a turn warm the caches, and how many are then measured.
    counts: [usize; 2],
}

impl Traffic {
    pub(super) fn of(case: Case) -> Self {
        let (frames, counts): (Box<dyn Iterator<Item = Frame>>, _) = match case {
            // The warm-up visits each of 1,000 flows.
            Case::Flows(count) => (
                Box::new(flows::scattered(count).into_iter().cycle()),
                [1_024, 512],
            ),
            Case::Singly => (Box::new(iter::repeat(flows::segment(0))), [64, 64]),
            Case::Syn => (Box::new((flows::UNANSWERED..).map(flows::syn)), [64, 128]),
        };
        Self {
            case,
            frames,
            counts,
        }
    }

    fn next_turn(&mut self) -> [Vec<Frame>; 2] {
        self.counts
            .map(|count| self.frames.by_ref().take(count).collect())
    }
}

/// A host that forwards, and its samples.
pub(super) struct Contender<'a> {
    pub(super) name: &'static str,
    /// `None` for the kernel's own forwarding.
    pub(super) hook: Option<Hook>,
    pub(super) wire: &'a Wire,
    /// The tc program that does the work, if that in the driver only passes the frames on.
    pub(super) classifier: Option<&'a Program>,
    /// `None` if replies bypass it.
    pub(super) replies: Option<Replies>,
    /// Nanoseconds per frame.
    pub(super) samples: BTreeMap<(Case, Part), Vec<f64>>,
}

impl<'a> Contender<'a> {
    pub(super) const fn new(name: &'static str, hook: Option<Hook>, wire: &'a Wire) -> Self {
        Self {
            name,
            hook,
            wire,
            classifier: None,
            replies: None,
            samples: BTreeMap::new(),
        }
    }

    /// The time in each turn, less that of the contender that does nothing.
    pub(super) fn cost(&self, what: (Case, Part), nothing: &Self) -> Median {
        Median::of(&self.samples[&what]).minus(&Median::of(&nothing.samples[&what]))
    }

    fn turn(
        &mut self,
        (case, part): (Case, Part),
        [first, frames]: &[Vec<Frame>; 2],
    ) -> Result<()> {
        self.wire.bursts.per_frame(first)?;
        let time = match part {
            Part::Whole if case == Case::Singly => self.send(frames, 1)?,
            Part::Whole => self.send(frames, frames.len())?,
            Part::Program => self.forward(frames)?,
        };
        self.samples.entry((case, part)).or_default().push(time);
        Ok(())
    }

    /// Sends so many frames at once. Returns the nanoseconds of each.
    fn send(&self, frames: &[Frame], at_once: usize) -> Result<f64> {
        let times = frames
            .chunks(at_once)
            .map(|frames| self.wire.bursts.per_frame(frames));
        let count = u32::try_from(times.len())?;
        Ok(times.sum::<Result<Duration>>()?.as_secs_f64() * 1e9 / f64::from(count))
    }

    /// Sends frames, and fails unless they are forwarded: lost ones would make a contender look
    /// fast. Returns the nanoseconds of each in the program. The kernel has both figures only while
    /// statistics are enabled, which cost time themselves.
    fn forward(&self, frames: &[Frame]) -> Result<f64> {
        let (before, sunk) = (self.info()?, self.wire.sink.info()?.run_count());
        self.wire.bursts.per_frame(frames)?;
        let sent = u64::try_from(frames.len())?;
        wait::until("the frames", DEADLINE, || {
            let arrived = self.wire.sink.info()?.run_count() - sunk;
            ensure!(
                self.name == NOTHING || arrived >= sent * 99 / 100,
                "only {arrived} of {sent} frames were forwarded"
            );
            Ok(())
        })?;
        ns_per_run(&before, &self.info()?)
    }

    fn info(&self) -> Result<ProgramInfo> {
        Ok(self
            .classifier
            .map_or_else(|| self.wire.program.info(), Program::info)?)
    }
}

/// Plays the handshakes of the first `count` flows to each contender.
pub(super) fn establish(all: &[Contender<'_>], count: u32) -> Result<()> {
    /// So many are half open at a time.
    const AT_ONCE: usize = 1_024;
    let frames = |frame: &dyn Fn(u32) -> Frame| (0..count).map(frame).collect::<Vec<_>>();
    let (syns, segments) = (frames(&flows::syn), frames(&flows::segment));
    let _clock = enable_stats(Stats::RunTime)?;
    for one in all {
        let replies = one
            .replies
            .map(|replies| frames(&|flow| replies.syn_ack(flow)));
        let steps = [Some(&syns), replies.as_ref(), Some(&segments)];
        for first in (0..syns.len()).step_by(AT_ONCE) {
            let some = first..syns.len().min(first + AT_ONCE);
            for step in steps.into_iter().flatten() {
                let sent = one.forward(&step[some.clone()]);
                sent.with_context(|| format!("{}: a handshake", one.name))?;
            }
        }
    }
    Ok(())
}

/// Measures all contenders in turn. `prepare` is called with the index of the next one.
pub(super) fn take_turns(
    all: &mut [Contender<'_>],
    traffic: &mut Traffic,
    rounds: u32,
    mut prepare: impl FnMut(usize) -> Result<()>,
) -> Result<()> {
    for part in (0..rounds).flat_map(|_| [Part::Whole, Part::Program]) {
        let clock = (part == Part::Program).then(|| enable_stats(Stats::RunTime));
        let _clock = clock.transpose()?;
        for turn in 0..TURNS {
            let mut frames = traffic.next_turn();
            for index in order(turn, all.len()) {
                let one = &mut all[index];
                // The kernel's forwarding has no program to time. One turn shows that it forwards.
                if part == Part::Whole || one.hook.is_some() || turn == 0 {
                    prepare(index)?;
                    one.turn((traffic.case, part), &frames).context(one.name)?;
                    // Another contender may have the same maps, in which these flows exist now.
                    if traffic.case == Case::Syn {
                        frames = traffic.next_turn();
                    }
                }
            }
        }
    }
    Ok(())
}

/// The contenders' indexes in a turn. The order rotates, and every second one is backwards, so that
/// no contender always follows the same other one.
fn order(turn: usize, count: usize) -> impl Iterator<Item = usize> {
    let place = move |step| {
        if turn.is_multiple_of(2) {
            step
        } else {
            count - 1 - step
        }
    };
    (0..count).map(move |step| (place(step) + turn / 2) % count)
}
