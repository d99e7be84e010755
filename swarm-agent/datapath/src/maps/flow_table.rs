//! The flow table from user space, beside running programs. It follows their protocol
//! (`swarm_abi::conntrack::table`): a record is written only while its way is claimed.

use std::io;
use std::ops::Range;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst, fence};

use swarm_abi::conntrack::table::{self, FlowLayout, FlowSet, Kind, Offer, WAYS, Way};
use swarm_abi::conntrack::{tcp_state, timeout};
use swarm_abi::maps::{FLOW_FORWARD, FLOW_REPLY, Flow, FlowKey, names};

use crate::bpf::mapping::{self, Mapping};
use crate::bpf::{bpffs, syscall};

/// How many records are mapped at a time while all are read: 1 MiB.
const WINDOW: usize = 16 * mapping::ALIGNMENT / size_of::<Flow>();

/// For how long an unconfirmed flow expects its next packet ([`Way::is_waiting`]).
const WAITING_S: u32 = 30;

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
        Self::at(|name| bpffs::pin_of(bpffs, name))
    }

    /// The table with these pins.
    pub(crate) fn at(pin: impl Fn(&str) -> PathBuf) -> io::Result<Self> {
        let layout = bpffs::open_map_of::<FlowLayout>(&pin(names::FLOW_LAYOUT))?;
        let layout = syscall::lookup(layout.as_fd(), &0_u32)?;
        let layout = layout.filter(|layout: &FlowLayout| layout.sets != 0);
        Ok(Self::new(
            bpffs::open_map_of::<Flow>(&pin(names::FLOW_RECORDS))?,
            bpffs::open_map_of::<FlowSet>(&pin(names::FLOW_SETS))?,
            layout.ok_or(io::ErrorKind::NotFound)?,
        ))
    }

    fn sets_of_kind(&self, kind: Kind) -> Range<u32> {
        let (first, count) = kind.share(self.layout.sets);
        first..first + count
    }

    pub fn layout(&self) -> FlowLayout {
        self.layout
    }

    pub fn open(&self) -> io::Result<OpenTable<'_>> {
        let sets = table::elements(self.layout.sets);
        let len = sets as usize * size_of::<FlowSet>();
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

    /// The slots in these forward sets whose ways are selected.
    fn slots(&self, sets: Range<u32>, selects: impl Fn(Way) -> bool) -> impl Iterator<Item = u32> {
        // Nearly all sets of most nodes are empty, and a copy of one is compared at once.
        let used = sets.filter(|set| self.ways.read(*set as usize) != Some([0_u64; WAYS]));
        let ways = used.flat_map(|set| self.set(set));
        ways.filter_map(move |(slot, way)| selects(way).then_some(slot))
    }

    /// How many of a kind's flows are established, or how many are not.
    pub fn count(&self, kind: Kind, is_established: bool) -> usize {
        let selects = |way: Way| way.is_current() && way.is_established() == is_established;
        self.slots(self.table.sets_of_kind(kind), selects).count()
    }

    /// Visits such flows. They come and go meanwhile; one may be missed.
    pub fn for_each(
        &self,
        kind: Kind,
        is_established: bool,
        mut visit: impl FnMut(&Flow),
    ) -> io::Result<()> {
        let selects = |way: Way| way.is_current() && way.is_established() == is_established;
        self.walk(self.table.sets_of_kind(kind), selects, |flow| {
            visit(flow);
            Ok(false)
        })
        .map(drop)
    }

    /// Visits the flows of all kinds and states, so one that is established meanwhile is not missed.
    pub(crate) fn for_all(&self, mut visit: impl FnMut(&Flow) -> io::Result<()>) -> io::Result<()> {
        let all = 0..self.table.layout.sets;
        self.walk(all, Way::is_current, |flow| visit(flow).map(|()| false))
            .map(drop)
    }

    /// Removes the flows that have ended, superseded ones too, and returns their number.
    pub(crate) fn remove_ended(
        &self,
        kind: Kind,
        is_established: bool,
        mut has_ended: impl FnMut(&Flow) -> bool,
    ) -> io::Result<usize> {
        let selects = |way: Way| way.is_live() && way.is_established() == is_established;
        self.walk(self.table.sets_of_kind(kind), selects, |flow| {
            Ok(has_ended(flow))
        })
    }

    /// Reads the selected flows, and removes those for which `visit` returns `true`. Neither takes a
    /// system call for each flow.
    fn walk(
        &self,
        sets: Range<u32>,
        selects: impl Fn(Way) -> bool,
        mut visit: impl FnMut(&Flow) -> io::Result<bool>,
    ) -> io::Result<usize> {
        let (mut slots, mut removed) = (self.slots(sets, &selects).peekable(), 0);
        while let Some(first) = slots.peek().map(|slot| *slot as usize / WINDOW * WINDOW) {
            let len = WINDOW.min(self.table.layout.sets as usize * WAYS - first);
            let (records, size) = (self.table.records.as_fd(), size_of::<Flow>());
            let mut window = Mapping::new(records, first * size, len * size)?;
            while let Some(slot) = slots.next_if(|slot| (*slot as usize) < first + len) {
                let index = slot as usize - first;
                // A flow whose way a packet has changed since is judged again.
                while let Some((way, flow)) = self.copy_of(slot, || window.read(index))
                    && selects(way)
                    && visit(&flow)?
                {
                    if self.claim(slot, way) {
                        let flow = window.read(index).unwrap_or(flow);
                        window.write(index, self.clear(slot, flow));
                        self.swap(slot, Way::CLAIM, Way::FREE);
                        removed += 1;
                        break;
                    }
                }
            }
        }
        Ok(removed)
    }

    /// The way and the record of a slot, unless another flow takes it while the record is read.
    fn copy_of(&self, slot: u32, read: impl Fn() -> Option<Flow>) -> Option<(Way, Flow)> {
        let (way, flow) = (self.way(slot), read()?);
        // The load below keeps only later ones back, and the copy must be complete before it.
        fence(SeqCst);
        (self.way(slot).tag() == way.tag()).then_some((way, flow))
    }

    /// Claims a slot, unless its way has changed.
    fn claim(&self, slot: u32, way: Way) -> bool {
        let is_claimed = self.swap(slot, way, Way::CLAIM);
        if is_claimed && way.is_established() {
            self.established(slot).fetch_sub(1, SeqCst);
        }
        is_claimed
    }

    /// The programs' count of established flows, for the kind that a slot belongs to.
    fn established(&self, slot: u32) -> &AtomicU64 {
        let has_slot = |kind: &Kind| slot < Offer(0).slot(self.table.sets_of_kind(*kind).end);
        let kind = Kind::ALL.into_iter().find(has_slot).unwrap_or(Kind::Nat);
        self.word(table::count_position(self.table.layout.sets, kind))
    }

    /// Has the programs look for replies at spill ports if those of a former table did.
    pub(crate) fn inherit_spill_ports(&self, former: &OpenTable<'_>) {
        let spill_position = |open: &OpenTable<'_>| table::spill_position(open.table.layout.sets);
        let has_spilled = former.word(spill_position(former)).load(SeqCst);
        self.word(spill_position(self))
            .fetch_or(has_spilled, SeqCst);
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
            if self.free(slot, way)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Removes the flow with a reply key if `should_go` says so.
    pub(crate) fn free_reply_key(
        &self,
        kind: Kind,
        key: &FlowKey,
        should_go: impl Fn(&Flow) -> bool,
    ) -> io::Result<()> {
        let tag = self.table.layout.hash(key).tag();
        let ways = self
            .sets_of(kind, key)
            .into_iter()
            .flat_map(|set| self.set(set));
        for (position, reply) in ways.filter(|(_, way)| way.tag() == tag) {
            let slot = reply.slot(0, FLOW_REPLY);
            let (way, rival) = (self.way(slot), self.record(slot)?);
            if !way.is_live() {
                // An agent that was killed never publishes its claim.
                self.swap(position, reply, Way::FREE);
            } else if rival.has_reply_key(key) && should_go(&rival) {
                self.free(slot, way)?;
            }
        }
        Ok(())
    }

    /// Removes the flow in a slot, unless its way has changed.
    fn free(&self, slot: u32, way: Way) -> io::Result<bool> {
        if !self.claim(slot, way) {
            return Ok(false);
        }
        let cleared = self
            .record(slot)
            .and_then(|flow| self.write(slot, &self.clear(slot, flow)));
        self.swap(slot, Way::CLAIM, Way::FREE);
        cleared.map(|()| true)
    }

    /// Frees the reply way of a claimed slot, and returns its record as an unused one.
    fn clear(&self, slot: u32, mut flow: Flow) -> Flow {
        if !flow.is_forwarded()
            && let reply = self.way(flow.reply_way)
            && reply.slot(0, FLOW_REPLY) == slot
        {
            self.swap(flow.reply_way, reply, Way::FREE);
        }
        flow.clear();
        flow
    }

    fn write(&self, slot: u32, flow: &Flow) -> io::Result<()> {
        syscall::update(self.table.records.as_fd(), &slot, flow)
    }

    /// Inserts a flow that the table lacks. Returns `false` if both of its sets are full, if another flow
    /// has its reply key, or if a program has been faster.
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
        let idle_s = timeout::idle_s(flow.seen_s, syscall::monotonic_s());
        if flow.is_established() {
            way = way.established();
        } else if tcp_state::is_closed(flow.state) || idle_s > WAITING_S {
            way = way.spent(tick);
        }
        let is_written = self.fill(kind, slot, *flow);
        if !matches!(is_written, Ok(true)) {
            way = Way::FREE;
        }
        self.swap(slot, Way::CLAIM, way);
        self.established(slot)
            .fetch_add(way.is_established().into(), SeqCst);
        is_written
    }

    /// Writes the record of a claimed slot, and takes a way for its reply key.
    fn fill(&self, kind: Kind, slot: u32, mut flow: Flow) -> io::Result<bool> {
        let unused = self.clear(slot, self.record(slot)?);
        (flow.kind, flow.serial) = (kind as u8, unused.serial);
        let Some(reply) = flow.reply() else {
            return self.write(slot, &flow).map(|()| true);
        };
        let own = Way::reply(self.table.layout.hash(&reply.key), slot);
        let mut sets = self.sets_of(kind, &reply.key);
        sets.sort_by_key(|set| self.set(*set).filter(|(_, way)| *way != Way::FREE).count());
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
