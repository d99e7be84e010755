//! An agent's hour of samples. A sample has only the numbers that are not zero, so an idle edge
//! takes no room in it. Moments are given as the time since the history began.

use alloc::{
    collections::{BTreeMap, VecDeque},
    string::String,
    vec,
    vec::Vec,
};
use core::{mem::replace, time::Duration};

use super::{
    Counts, Coverage, EdgeFilter, EdgeKey, EdgeRow, RETENTION, Sample, VerdictPackets,
    counts::{Figure, place},
};

/// The cells of all samples: 16 MiB. Beyond that the oldest samples go before their time.
pub(super) const MAX_CELLS: usize = 1 << 21;
/// No edge whose destination has not replied is added to so many. The next two limits leave room
/// for sums of other ports, and then for edges with replies, so that a scan displaces neither.
pub(super) const MAX_UNANSWERED: usize = 8_192;
const MAX_OTHER_PORTS: usize = 12_288;
const MAX_EDGES: usize = 32_768;
/// The figures of an edge. Only changes of its policy keep adding some.
const MAX_FIGURES: usize = 256;

/// What a node has counted between two readings of its maps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Added {
    /// An edge may occur more than once.
    pub edges: Vec<(EdgeKey, Counts)>,
    /// The packets for which the maps had no room.
    pub overflow: u64,
}

/// The counts since the history began, for metrics. The keys have no ports and no names of
/// containers. A key that is idle for an hour goes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Without verdicts.
    pub edges: Vec<(EdgeKey, Counts)>,
    /// The packets for which there was no room in any edge.
    pub overflow: u64,
}

/// The traffic of one node.
#[derive(Debug, Default)]
pub struct History {
    hostname: String,
    edges: BTreeMap<EdgeKey, Entry>,
    /// The numbers of edges that have gone.
    free: Vec<u16>,
    /// Oldest first.
    closed: VecDeque<Stored>,
    /// The sample that is being filled. It ends at the last reading.
    open: Stored,
    totals: BTreeMap<EdgeKey, (Counts, Duration)>,
    total_overflow: u64,
}

#[derive(Debug)]
struct Entry {
    number: u16,
    /// What [`Cell::figure`] is an index of.
    figures: Vec<Figure>,
    /// The start of the last sample that has it.
    used: Duration,
}

#[derive(Debug, Default)]
struct Stored {
    start: Duration,
    end: Duration,
    overflow: u64,
    cells: Vec<Cell>,
}

/// A summand of one figure of one edge.
#[derive(Clone, Copy, Debug)]
struct Cell {
    edge: u16,
    figure: u16,
    value: u32,
}

impl History {
    /// Names this node in the replies.
    pub fn set_hostname(&mut self, hostname: &str) {
        self.hostname = hostname.into();
    }

    /// Adds a reading to the open sample.
    pub fn add(&mut self, added: Added, now: Duration) {
        let mut overflow = added.overflow;
        for (key, mut counts) in added.edges {
            let Some(key) = self.admit(key, &counts) else {
                // The number of packets is unknown; this is the least.
                overflow += (counts.connections + counts.resets + counts.dropped()).max(1);
                continue;
            };
            let coarse = key.coarse();
            self.store(key, &counts);
            counts.verdicts.clear();
            if !counts.is_empty() {
                let (total, changed) = self.totals.entry(coarse).or_default();
                total.add(&counts);
                *changed = now;
            }
        }
        self.open.overflow += overflow;
        self.total_overflow += overflow;
        self.open.end = now;
        self.open.compact();
    }

    /// Ends the open sample at the last reading, and forgets what is too old or too much.
    pub fn close_sample(&mut self) {
        let now = self.open.end;
        let next = Stored {
            start: now,
            end: now,
            ..Stored::default()
        };
        let mut sample = replace(&mut self.open, next);
        sample.cells.shrink_to_fit();
        self.closed.push_back(sample);
        let mut cells: usize = self.closed.iter().map(|it| it.cells.len()).sum();
        while let Some(oldest) = self.closed.front()
            && (oldest.end + RETENTION <= now || cells > MAX_CELLS)
        {
            cells -= oldest.cells.len();
            self.closed.pop_front();
        }
        let start = self.closed.front().map_or(now, |it| it.start);
        self.edges.retain(|_, entry| {
            let is_used = entry.used >= start;
            self.free.extend((!is_used).then_some(entry.number));
            is_used
        });
        (self.totals).retain(|_, (_, changed)| *changed + RETENTION > now);
    }

    /// The edges with traffic in the samples that reach into the last `since`. `standing` are the
    /// verdicts of earlier connections, which may still carry that traffic.
    pub fn edges(
        &self,
        since: Duration,
        standing: Vec<(EdgeKey, VerdictPackets)>,
    ) -> (Coverage, Vec<EdgeRow>) {
        let window = self.window(since);
        let recent = &window[window.len().saturating_sub(2)..];
        let mut recent_counts = self.sum(recent);
        let mut counts = self.sum(&window);
        for (key, verdict) in standing {
            if let Some(counts) = counts.get_mut(&key) {
                counts.add_figure(&Figure::Verdict(verdict.into()), 0);
            }
        }
        let rows = counts.into_iter().map(|(key, counts)| EdgeRow {
            key: key.seen_from(&self.hostname),
            recent: recent_counts.remove(key).unwrap_or_default(),
            counts,
        });
        (self.coverage(&window), rows.collect())
    }

    /// The sum of some edges in each of those samples in which they had traffic.
    pub fn samples(&self, since: Duration, filter: &EdgeFilter) -> (Coverage, Vec<Sample>) {
        let all = self.edges.iter();
        let selected = all.filter(|(key, _)| filter.selects(&key.seen_from(&self.hostname)));
        let selected: BTreeMap<_, _> = selected.map(|(_, it)| (it.number, it)).collect();
        let window = self.window(since);
        let samples = window.iter().filter_map(|sample| {
            let mut counts = Counts::default();
            for cell in &sample.cells {
                if let Some(entry) = selected.get(&cell.edge) {
                    let figure = &entry.figures[usize::from(cell.figure)];
                    counts.add_figure(figure, cell.value.into());
                }
            }
            counts.verdicts.clear();
            (!counts.is_empty()).then(|| Sample {
                start_age_ms: self.age_ms(sample.start),
                end_age_ms: self.age_ms(sample.end),
                counts,
            })
        });
        (self.coverage(&window), samples.collect())
    }

    /// The counters for metrics.
    pub fn totals(&self) -> Totals {
        // Another node may have this one's hostname.
        let mut named = BTreeMap::<EdgeKey, Counts>::new();
        for (key, (counts, _)) in &self.totals {
            let key = key.seen_from(&self.hostname).coarse();
            named.entry(key).or_default().add(counts);
        }
        Totals {
            edges: named.into_iter().collect(),
            overflow: self.total_overflow,
        }
    }

    /// The edge that these counts go to, if there is room for one.
    fn admit(&self, key: EdgeKey, counts: &Counts) -> Option<EdgeKey> {
        let fits = |key: &EdgeKey, limit| self.edges.len() < limit || self.edges.contains_key(key);
        let limit = if counts.is_answered(key.protocol) {
            MAX_EDGES
        } else {
            MAX_UNANSWERED
        };
        if fits(&key, limit) {
            return Some(key);
        }
        let key = key.other_ports();
        fits(&key, MAX_OTHER_PORTS).then_some(key)
    }

    fn store(&mut self, key: EdgeKey, counts: &Counts) {
        let (unused, free) = (self.edges.len(), &mut self.free);
        let entry = self.edges.entry(key).or_insert_with(|| Entry {
            number: free.pop().unwrap_or_else(|| narrow(unused)),
            figures: Vec::new(),
            used: Duration::ZERO,
        });
        entry.used = self.open.start;
        for (figure, value) in counts.figures() {
            let at = place(&mut entry.figures, |it| *it == figure, || figure.clone());
            if at < MAX_FIGURES {
                push(&mut self.open.cells, (entry.number, narrow(at)), value);
            }
            entry.figures.truncate(MAX_FIGURES);
        }
    }

    /// Oldest first, and the open one last.
    fn window(&self, since: Duration) -> Vec<&Stored> {
        let closed = self.closed.iter();
        let closed = closed.filter(|it| it.end + since > self.open.end);
        closed.chain([&self.open]).collect()
    }

    fn coverage(&self, window: &[&Stored]) -> Coverage {
        let age = |at: usize| window.get(at).map_or(0, |it| self.age_ms(it.start));
        Coverage {
            window_ms: age(0),
            recent_ms: age(window.len().saturating_sub(2)),
            overflow: window.iter().map(|it| it.overflow).sum(),
        }
    }

    fn age_ms(&self, moment: Duration) -> u64 {
        let age = self.open.end.saturating_sub(moment);
        u64::try_from(age.as_millis()).unwrap_or(u64::MAX)
    }

    /// The edges that have counts in these samples.
    fn sum(&self, samples: &[&Stored]) -> BTreeMap<&EdgeKey, Counts> {
        let mut sums = vec![Vec::new(); self.edges.len() + self.free.len()];
        for entry in self.edges.values() {
            sums[usize::from(entry.number)] = vec![0_u64; entry.figures.len()];
        }
        for cell in samples.iter().flat_map(|it| &it.cells) {
            sums[usize::from(cell.edge)][usize::from(cell.figure)] += u64::from(cell.value);
        }
        let counted = self.edges.iter().filter_map(|(key, entry)| {
            let mut counts = Counts::default();
            let figures = entry.figures.iter().zip(&sums[usize::from(entry.number)]);
            for (figure, value) in figures.filter(|(_, value)| **value > 0) {
                counts.add_figure(figure, *value);
            }
            (!counts.is_empty()).then_some((key, counts))
        });
        counted.collect()
    }
}

impl Stored {
    /// Adds up the cells of each figure, so that frequent readings take no more room than one.
    fn compact(&mut self) {
        let mut sums: BTreeMap<(u16, u16), u64> = BTreeMap::new();
        for cell in self.cells.drain(..) {
            *sums.entry((cell.edge, cell.figure)).or_default() += u64::from(cell.value);
        }
        for (at, value) in sums {
            push(&mut self.cells, at, value);
        }
    }
}

/// A value of more than 32 bits takes several cells.
fn push(cells: &mut Vec<Cell>, (edge, figure): (u16, u16), mut rest: u64) {
    while rest > 0 {
        let value = u32::try_from(rest).unwrap_or(u32::MAX);
        cells.push(Cell {
            edge,
            figure,
            value,
        });
        rest -= u64::from(value);
    }
}

/// An index below one of the limits above.
fn narrow(index: usize) -> u16 {
    u16::try_from(index).unwrap_or(u16::MAX)
}
