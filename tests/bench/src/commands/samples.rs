//! Takes the samples of the engines in turns, and makes rows of them.

use std::time::Instant;

use anyhow::{Context as _, Result};

use super::engine::{Client, Side};
use crate::table::{Median, Peer, Row, Wanted};

/// No row is slower than this, beside its peer.
pub(super) const TIE: f64 = 0.95;
/// A command of a few milliseconds gets so many more turns.
const QUICK_TURNS: u32 = 3;

/// The size of an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Size {
    /// The command has no input that grows.
    Only,
    Small,
    /// Ten times as large.
    Large,
}

impl Size {
    /// This size of an input whose large one is given.
    pub(super) const fn of(self, large: usize) -> usize {
        match self {
            Self::Small => large / 10,
            Self::Only | Self::Large => large,
        }
    }
}

/// A row's name, and how many times as good as its peer we want to be on the large input.
#[derive(Debug, Clone, Copy)]
pub(super) struct Goal {
    name: &'static str,
    unit: &'static str,
    peer: &'static str,
    ratio: f64,
    /// The same with our client.
    own_ratio: f64,
}

impl Goal {
    pub(super) const fn new(name: &'static str, ratio: f64) -> Self {
        Self {
            name,
            unit: "ms",
            peer: "dockerd",
            ratio,
            own_ratio: ratio,
        }
    }

    pub(super) const fn in_unit(self, unit: &'static str) -> Self {
        Self { unit, ..self }
    }

    pub(super) const fn beside(self, peer: &'static str) -> Self {
        Self { peer, ..self }
    }

    pub(super) const fn with_own_client(self, own_ratio: f64) -> Self {
        Self { own_ratio, ..self }
    }
}

impl From<&'static str> for Goal {
    fn from(name: &'static str) -> Self {
        Self::new(name, TIE)
    }
}

#[derive(Debug)]
struct Series {
    goal: Goal,
    size: Size,
    /// By [`Side`].
    values: [Vec<f64>; 3],
}

#[derive(Debug)]
pub(super) struct Samples {
    rounds: u32,
    /// The size of the inputs that are measured now.
    pub(super) size: Size,
    series: Vec<Series>,
}

impl Samples {
    pub(super) const fn new(rounds: u32) -> Self {
        Self {
            rounds,
            size: Size::Only,
            series: Vec::new(),
        }
    }

    /// The rounds, each with all sides. Their order alternates.
    pub(super) fn turns<T: Copy, const N: usize>(&self, sides: [T; N]) -> Vec<(u32, T)> {
        turns(self.rounds, sides)
    }

    pub(super) fn add(&mut self, goal: impl Into<Goal>, side: Side, value: f64) {
        let (goal, size) = (goal.into(), self.size);
        let is_it = |series: &Series| series.goal.name == goal.name && series.size == size;
        let position = self.series.iter().position(is_it).unwrap_or_else(|| {
            let values = Default::default();
            self.series.push(Series { goal, size, values });
            self.series.len() - 1
        });
        self.series[position].values[side as usize].push(value);
    }

    pub(super) fn time<T>(
        &mut self,
        goal: impl Into<Goal>,
        side: Side,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let (goal, began) = (goal.into(), Instant::now());
        let done = work().with_context(|| format!("{} ({side:?})", goal.name))?;
        self.add(goal, side, began.elapsed().as_secs_f64() * 1e3);
        Ok(done)
    }

    /// Times a command that is quick and changes nothing, after one run without the clock.
    pub(super) fn repeat<'a>(
        &mut self,
        goal: impl Into<Goal>,
        clients: [Client<'a>; 3],
        command: impl Fn(Client<'a>) -> Result<()>,
    ) -> Result<()> {
        let goal = goal.into();
        clients.into_iter().try_for_each(&command)?;
        for (_, client) in turns(QUICK_TURNS * self.rounds, clients) {
            self.time(goal, client.side, || command(client))?;
        }
        Ok(())
    }

    /// For each command and client, its sizes and then the growth between them.
    pub(super) fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        for first in self.series.iter().filter(|it| it.size != Size::Large) {
            let is_large = |it: &&Series| it.goal.name == first.goal.name && it.size == Size::Large;
            let large = self.series.iter().find(is_large);
            for side in [Side::Ours, Side::OwnClient] {
                if first.values[side as usize].is_empty() {
                    continue;
                }
                rows.push(first.row(side));
                rows.extend(
                    large
                        .iter()
                        .flat_map(|it| [it.row(side), it.growth(first, side)]),
                );
            }
        }
        rows
    }
}

fn turns<T: Copy, const N: usize>(rounds: u32, mut sides: [T; N]) -> Vec<(u32, T)> {
    let mut all = Vec::new();
    for round in 0..rounds {
        all.extend(sides.map(|side| (round, side)));
        sides.reverse();
    }
    all
}

impl Series {
    fn median(&self, side: Side) -> Median {
        Median::of(&self.values[side as usize])
    }

    fn name(&self, side: Side, suffix: &str) -> &'static str {
        let client = if side == Side::OwnClient {
            " (our client)"
        } else {
            ""
        };
        format!("{}{client}{suffix}", self.goal.name).leak()
    }

    fn row(&self, side: Side) -> Row {
        let Goal {
            ratio, own_ratio, ..
        } = self.goal;
        let ratio = if side == Side::OwnClient {
            own_ratio
        } else {
            ratio
        };
        let (suffix, ratio) = match self.size {
            Size::Only => ("", ratio),
            Size::Small => (", small", ratio.min(TIE)),
            Size::Large => (", large", ratio),
        };
        Row {
            name: self.name(side, suffix),
            unit: self.goal.unit,
            ours: self.median(side),
            peers: vec![Peer {
                name: self.goal.peer,
                value: self.median(Side::Peer),
                target: Some((Wanted::AtMost, 1.0 / ratio)),
            }],
        }
    }

    /// More than 10 is a cost that grows faster than the input.
    fn growth(&self, small: &Self, side: Side) -> Row {
        let of = |side| self.median(side).over(&small.median(side));
        Row {
            name: self.name(side, ", growth"),
            unit: "x",
            ours: of(side),
            peers: vec![Peer {
                name: self.goal.peer,
                value: of(Side::Peer),
                target: None,
            }],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table;

    #[test]
    fn a_quadratic_cost_shows_in_the_growth() {
        let mut samples = Samples::new(1);
        for (size, ours, peer) in [(Size::Small, 1.0, 2.0), (Size::Large, 100.0, 20.0)] {
            samples.size = size;
            samples.add("ps", Side::Ours, ours);
            samples.add("ps", Side::Peer, peer);
        }
        let printed = table::text(&samples.rows());
        let rows = printed.lines().skip(2).map(|line| {
            let words: Vec<&str> = line.split_whitespace().collect();
            [words[1], words[3], words[5]].join(" ")
        });
        let expected = [
            "small 1.00 2.00",
            "large 100.00 20.00",
            "growth 100.00 10.00",
        ];
        assert_eq!(rows.collect::<Vec<_>>(), expected);
    }
}
