//! The flow table from user space, beside running programs. It follows their protocol
//! (`swarm_abi::conntrack::table`): a record is written only while its way is claimed.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst, fence};

use swarm_abi::conntrack::table::{
    self, FlowLayout, FlowSet, Kind, MAX_ESTABLISHED, Offer, SETS_PER_FORWARD_SET, WAYS, Way,
};
use swarm_abi::maps::{FLOW_FORWARD, FLOW_REPLY, Flow, FlowKey, names};

use crate::bpf::mapping::{self, Mapping};
use crate::bpf::{bpffs, syscall};

/// How many records are mapped at a time while all are read: 1 MiB.
const WINDOW: usize = 16 * mapping::ALIGNMENT / size_of::<Flow>();

/// The two arrays of the table.
#[derive(Debug)]
pub struct FlowTable {
    records: OwnedFd,
    sets: OwnedFd,
    layout: FlowLayout,
}

/// The table with its ways mapped, for a series of operations.
#[derive(Debug)]
pub struct OpenTable<'a> {
    table: &'a FlowTable,
    ways: Mapping,
}

impl FlowTable {
    /// Takes `flows` and `flow_sets`.
    pub fn new(records: OwnedFd, sets: OwnedFd, layout: FlowLayout) -> Self {
        Self {
            records,
            sets,
            layout,
        }
    }

    /// The table that is pinned below a host's directory.
    pub fn pinned(bpffs: &Path) -> io::Result<Self> {
        let open = |name| syscall::open_pinned(&bpffs::pin_of(bpffs, name));
        let layout = syscall::lookup(open(names::FLOW_LAYOUT)?.as_fd(), &0_u32)?;
        let layout = layout.filter(|layout: &FlowLayout| layout.sets != 0);
        let layout = layout.ok_or(io::ErrorKind::NotFound)?;
        Ok(Self::new(
            open(names::FLOW_RECORDS)?,
            open(names::FLOW_SETS)?,
            layout,
        ))
    }

    pub fn layout(&self) -> FlowLayout {
        self.layout
    }

    pub fn open(&self) -> io::Result<OpenTable<'_>> {
        let len = (self.layout.sets * SETS_PER_FORWARD_SET) as usize * size_of::<FlowSet>();
        let ways = Mapping::new(self.sets.as_fd(), 0, len)?;
        Ok(OpenTable { table: self, ways })
    }
}

impl OpenTable<'_> {
    fn word(&self, position: u32) -> &AtomicU64 {
        &self.ways.words()[position as usize]
    }

    fn way(&self, position: u32) -> Way {
        Way(self.word(position).load(SeqCst))
    }

    fn swap(&self, position: u32, from: Way, to: Way) -> bool {
        let swapped = self
            .word(position)
            .compare_exchange(from.0, to.0, SeqCst, SeqCst);
        // Without LSE, arm64 may show a later store to the record before that of the claim.
        fence(SeqCst);
        swapped.is_ok()
    }

    /// The ways of a set with their positions.
    fn set(&self, index: u32) -> impl Iterator<Item = (u32, Way)> {
        let positions = (Offer(0).slot(index)..).take(WAYS);
        positions.map(|position| (position, self.way(position)))
    }

    fn sets_of(&self, kind: Kind, key: &FlowKey) -> [u32; 2] {
        let layout = &self.table.layout;
        layout.hash(key).sets(layout.sets, kind, key.direction)
    }

    fn record(&self, slot: u32) -> io::Result<Flow> {
        Ok(syscall::lookup(self.table.records.as_fd(), &slot)?.unwrap_or_default())
    }

    /// The slots of a kind's flows that are established, or of those that are not.
    fn slots(&self, kind: Kind, is_established: bool) -> impl Iterator<Item = (usize, Way)> {
        let first = kind.share(self.table.layout.sets).0 as usize * WAYS;
        let words = &self.ways.words()[first..first + self.table.layout.slots(kind)];
        // Nearly all sets of most nodes are empty, and a copy of one is compared at once.
        let is_used = |first: usize| self.ways.read(first / WAYS) != Some([0_u64; WAYS]);
        let sets = (first..).step_by(WAYS).zip(words.as_chunks::<WAYS>().0);
        let used = sets.filter(move |(first, _)| is_used(*first));
        let ways = used
            .flat_map(|(first, set)| (first..).zip(set.iter().map(|word| Way(word.load(SeqCst)))));
        ways.filter(move |(_, way)| way.is_current() && way.is_established() == is_established)
    }

    /// How many such flows there are.
    pub fn count(&self, kind: Kind, is_established: bool) -> usize {
        self.slots(kind, is_established).count()
    }

    /// Visits such flows. They come and go meanwhile; one may be missed.
    pub fn for_each(
        &self,
        kind: Kind,
        is_established: bool,
        mut visit: impl FnMut(&Flow),
    ) -> io::Result<()> {
        let (all, records) = (
            self.table.layout.sets as usize * WAYS,
            self.table.records.as_fd(),
        );
        let mut window: Option<(usize, Mapping)> = None;
        for (slot, way) in self.slots(kind, is_established) {
            let first = slot - slot % WINDOW;
            if window.as_ref().is_none_or(|(start, _)| *start != first) {
                let len = WINDOW.min(all - first) * size_of::<Flow>();
                window = Some((
                    first,
                    Mapping::new(records, first * size_of::<Flow>(), len)?,
                ));
            }
            let flow = window.as_ref().and_then(|(_, it)| it.read(slot - first));
            // The load below keeps only later ones back, and the copy must be complete before it.
            fence(SeqCst);
            if let Some(flow) = flow
                && Way(self.ways.words()[slot].load(SeqCst)).tag() == way.tag()
            {
                visit(&flow);
            }
        }
        Ok(())
    }

    /// The slot, the way and the record of the flow with a forward key.
    fn find(&self, kind: Kind, key: &FlowKey) -> io::Result<Option<(u32, Way, Flow)>> {
        let tag = self.table.layout.hash(key).tag();
        let ways = self
            .sets_of(kind, key)
            .into_iter()
            .flat_map(|set| self.set(set));
        for (slot, way) in ways.filter(|(_, way)| way.tag() == tag && key.direction == FLOW_FORWARD)
        {
            let flow = self.record(slot)?;
            if flow.has_key(key) {
                return Ok(Some((slot, way, flow)));
            }
        }
        Ok(None)
    }

    /// The flow with a forward key.
    pub fn get(&self, kind: Kind, key: &FlowKey) -> io::Result<Option<Flow>> {
        Ok(self.find(kind, key)?.map(|(_, _, flow)| flow))
    }

    /// Removes the flow with a forward key if `should_go` says so of its way. Returns whether it did.
    pub fn remove(
        &self,
        kind: Kind,
        key: &FlowKey,
        should_go: impl Fn(Way) -> bool,
    ) -> io::Result<bool> {
        while let Some((slot, way, _)) = self.find(kind, key)?.filter(|found| should_go(found.1)) {
            if self.swap(slot, way, Way::CLAIM) {
                let cleared = self.clear(slot).and_then(|flow| self.write(slot, &flow));
                self.swap(slot, Way::CLAIM, Way::FREE);
                return cleared.map(|()| true);
            }
        }
        Ok(false)
    }

    /// Frees the reply way of a claimed slot, and returns its record as an unused one.
    fn clear(&self, slot: u32) -> io::Result<Flow> {
        let mut flow = self.record(slot)?;
        if !flow.is_forwarded()
            && let reply = self.way(flow.reply_way)
            && reply.slot(0, FLOW_REPLY) == slot
        {
            self.swap(flow.reply_way, reply, Way::FREE);
        }
        flow.clear();
        Ok(flow)
    }

    fn write(&self, slot: u32, flow: &Flow) -> io::Result<()> {
        syscall::update(self.table.records.as_fd(), &slot, flow)
    }

    /// Inserts a flow that the table lacks. It stays unconfirmed if its set has no room for another
    /// established one. Returns `false` if another flow has its reply key, or if a program has been
    /// faster.
    pub fn insert(&self, kind: Kind, flow: &Flow) -> io::Result<bool> {
        let (key, now_ns) = (flow.forward().key, syscall::monotonic().as_nanos());
        let tick = table::tick(now_ns.try_into().unwrap_or_default());
        let offer = |set| {
            let words = &self.ways.words()[set as usize * WAYS..];
            (
                Offer::of(|position| Way(words[position].load(SeqCst)), tick),
                set,
            )
        };
        let [one, other] = self.sets_of(kind, &key).map(offer);
        let (offer, set) = if one.0.is_good() { one } else { one.max(other) };
        let slot = offer.slot(set);
        let victim = self.way(slot);
        if !victim.is_evictable() || !self.swap(slot, victim, Way::CLAIM) {
            return Ok(false);
        }
        let mut way = Way::forward(self.table.layout.hash(&key), slot, tick);
        let mut flow = Flow {
            kind: kind as u8,
            ..*flow
        };
        let established = self
            .set(set)
            .filter(|(_, way)| way.is_established())
            .count();
        if flow.is_established() && established < MAX_ESTABLISHED as usize {
            way = way.established();
        } else {
            flow.flags &= !Flow::ESTABLISHED;
        }
        let is_written = self.fill(kind, slot, flow);
        self.swap(
            slot,
            Way::CLAIM,
            if matches!(is_written, Ok(true)) {
                way
            } else {
                Way::FREE
            },
        );
        is_written
    }

    /// Writes the record of a claimed slot, and takes a way for its reply key.
    fn fill(&self, kind: Kind, slot: u32, mut flow: Flow) -> io::Result<bool> {
        let unused = self.clear(slot)?;
        flow.serial = unused.serial;
        let Some(reply) = flow.reply() else {
            return self.write(slot, &flow).map(|()| true);
        };
        let own = Way::reply(self.table.layout.hash(&reply.key), slot);
        let sets = self.sets_of(kind, &reply.key);
        let ways = || sets.into_iter().flat_map(|set| self.set(set));
        let free = ways().find(|(position, _)| self.swap(*position, Way::FREE, own));
        let has_rival = ways().any(|(_, way)| way.tag() == own.tag() && way != own);
        match free {
            Some((position, _)) if has_rival => drop(self.swap(position, own, Way::FREE)),
            Some((reply_way, _)) => {
                return self.write(slot, &Flow { reply_way, ..flow }).map(|()| true);
            }
            None => {}
        }
        self.write(slot, &unused).map(|()| false)
    }
}
