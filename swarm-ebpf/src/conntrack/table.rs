//! The operations on the flow table. `swarm_abi::conntrack::table` explains its layout.
//!
//! A writer owns a record between two compare-and-swaps of its way: the first claims the way, and
//! the second publishes or frees it. Any CPU may write the state of a live flow.

use swarm_abi::conntrack::admission::Occupancy;
use swarm_abi::conntrack::table::{self, FlowSet, Hash, Kind, Offer, WAYS, Way};
use swarm_abi::maps::{FLOW_FORWARD, FLOW_REPLY, Flow, FlowKey};

use crate::config;
use crate::global::global;
use crate::maps::{EVICTIONS, FLOW_SETS, FLOWS, read_barrier};
use crate::scratch::Context;
use crate::scratch::Found;
use crate::shared::{Shared, SharedMap, field, load, store};

impl Found {
    /// The record, unless there is no flow.
    #[inline(always)]
    pub fn flow(&self) -> Option<&'static Shared<Flow>> {
        // After the lookup, LLVM would test the bit by masking the pointer, which no verifier accepts.
        if !self.way.is_live() {
            return None;
        }
        flow(self.slot)
    }

    /// Whether the slot still has this flow. A copy of the record is valid if so afterwards.
    #[inline(always)]
    pub fn is_current(&self) -> bool {
        read_barrier();
        way(self.slot).is_some_and(|way| read(way).tag() == self.way.tag())
    }

    /// Changes the flow's way, unless another CPU has changed it since.
    #[inline(always)]
    pub fn change(&mut self, to: Way) -> bool {
        let is_changed = way(self.slot).is_some_and(|way| swap(way, self.way, to));
        if is_changed {
            self.way = to;
        }
        is_changed
    }
}

/// The record in a slot. A write into one that was just given to another flow is corrected by that
/// flow's next packet.
#[inline(always)]
pub fn flow(slot: u32) -> Option<&'static Shared<Flow>> {
    FLOWS.shared(slot)
}

#[inline(always)]
fn way_in(set: &Shared<FlowSet>, position: usize) -> &Shared<u64> {
    field!(set.ways).at(position)
}

/// The way at a position. That of a forward key is its flow's slot.
#[inline(always)]
fn way(position: u32) -> Option<&'static Shared<u64>> {
    let set = FLOW_SETS.shared(position / WAYS as u32)?;
    Some(way_in(set, position as usize))
}

#[inline(always)]
fn read(way: &Shared<u64>) -> Way {
    Way(way.get())
}

/// Reads the way of a slot before its record, whose address does not depend on this word.
#[inline(always)]
fn acquire(slot: u32) -> Option<Way> {
    let found = read(way(slot)?);
    read_barrier();
    Some(found)
}

/// Compare-and-swap, which is a full barrier.
#[inline(always)]
fn swap(way: &Shared<u64>, from: Way, to: Way) -> bool {
    way.compare_and_swap(from.0, to.0)
}

/// The keyed hash of a key.
#[inline(always)]
pub fn hash(key: &FlowKey) -> Hash {
    Hash::of(key, config::secret)
}

/// Looks up the flow with a key of either direction. If two keys have one set and one tag, which
/// happens to one flow in 2^28 of a full table, the second is refused or forwarded without a flow.
#[global(find_flow)]
pub fn find(key: &FlowKey, kind: Kind, found: &mut Found) -> bool {
    let hash = hash(key);
    let [first, second] = hash.sets(config::flow_sets(), kind, key.direction);
    if key.direction == FLOW_FORWARD {
        prefetch(first * WAYS as u32 + hash.home());
    }
    let (set, tagged) = match tagged(first, hash, Way::FREE) {
        Way::FREE => {
            if key.direction == FLOW_FORWARD {
                prefetch(second * WAYS as u32 + hash.home());
            }
            (second, tagged(second, hash, Way::FREE))
        }
        tagged => (first, tagged),
    };
    found.way = Way::FREE;
    tagged != Way::FREE && open(key, tagged, tagged.slot(set, key.direction), found).is_some()
}

/// Loads a record into the CPU's cache. BPF has no instruction for that, but nothing waits for a load
/// whose value is not used.
#[inline(always)]
fn prefetch(slot: u32) {
    if let Some(flow) = FLOWS.shared(slot) {
        load!(flow.vni);
    }
}

/// The first way of a set with a hash's tag, other than `own`.
#[inline(always)]
fn tagged(set: u32, hash: Hash, own: Way) -> Way {
    let Some(set) = FLOW_SETS.shared(set) else {
        return Way::FREE;
    };
    let mut ways = (0..WAYS).map(|position| read(way_in(set, position)));
    (ways.find(|way| way.tag() == hash.tag() && *way != own)).unwrap_or(Way::FREE)
}

#[inline(always)]
fn open(key: &FlowKey, tagged: Way, slot: u32, found: &mut Found) -> Option<()> {
    // The compiler would keep every word of the key on the stack since it was hashed.
    let key = core::hint::black_box(key);
    let (flow, is_forward) = (flow(slot)?, key.direction == FLOW_FORWARD);
    let own = if is_forward { tagged } else { acquire(slot)? };
    let is_same = if is_forward {
        flow.has_key(key)
    } else {
        flow.has_reply_key(key)
    };
    (is_same && own.is_live())
        .then(|| (found.way, found.slot, found.serial) = (own, slot, load!(flow.serial)))
}

/// Describes the flow in a slot, if that has the serial number in `found`.
#[inline(always)]
pub fn reopen(found: &mut Found) -> Option<()> {
    found.way = acquire(found.slot)?;
    let flow = found.flow()?;
    (load!(flow.serial) == found.serial).then_some(())
}

/// The [`Offer`] of a set. Of its free ways it names `home`, whose record a lookup loads early.
#[global(offer_of_set)]
fn offer(cx: &Context, set: u32, home: u32) -> u32 {
    const POSITION: u32 = WAYS as u32 - 1;
    FLOW_SETS.shared(set).map_or(0, |set| {
        let way = |position| read(way_in(set, position));
        let Offer(offer) = Offer::of(way, table::tick(cx.now_ns()));
        if way(home as usize) == Way::FREE {
            (offer & !POSITION) | (home & POSITION)
        } else {
            offer
        }
    })
}

/// Takes a slot for a new flow with the key in `this`, and begins its record. The caller completes
/// it and calls [`publish`]. Returns `false` if both sets have only established flows, or if another
/// CPU has taken the way first.
#[global(claim_slot)]
pub fn claim(cx: &mut Context, kind: Kind) -> bool {
    let hash = hash(&cx.ct.this.key);
    let [first, second] = hash.sets(config::flow_sets(), kind, FLOW_FORWARD);
    cx.ct.claimed_sets = [first, second];
    let one = Offer(offer(cx, first, hash.home()));
    let other = if one.is_good() {
        Offer(0)
    } else {
        Offer(offer(cx, second, hash.home()))
    };
    let (best, slot) = if one >= other {
        (one, one.slot(first))
    } else {
        (other, other.slot(second))
    };
    cx.ct.found.way = Way::FREE;
    let (Some(way), Some(flow)) = (way(slot), flow(slot)) else {
        return false;
    };
    let victim = read(way);
    if !best.holds_for(victim, table::tick(cx.now_ns())) || !swap(way, victim, Way::CLAIM) {
        return false;
    }
    if victim.is_live() {
        clear(flow, slot);
        if victim.is_waiting(table::tick(cx.now_ns()))
            && let Some(evictions) = EVICTIONS.shared(kind as u32)
        {
            field!(evictions.flows).add(1);
        }
    }
    flow.begin(kind, &cx.ct.this.key);
    cx.ct.found.way = Way::forward(hash, slot, table::tick(cx.now_ns()));
    (cx.ct.found.slot, cx.ct.found.serial) = (slot, load!(flow.serial));
    true
}

/// Makes a claimed slot live.
#[inline(always)]
pub fn publish(found: &Found) {
    if let Some(way) = way(found.slot) {
        swap(way, Way::CLAIM, found.way);
    }
}

/// The same, unless another CPU has published a flow with this forward key or is about to. The slot
/// then stays claimed. Each CPU announces its key before it looks, so at least one sees the other.
#[global]
pub fn publish_alone(cx: &Context) -> bool {
    let ([first, second], found) = (cx.ct.claimed_sets, &cx.ct.found);
    let Some(own) = way(found.slot) else {
        return false;
    };
    swap(own, Way::CLAIM, found.way.announced());
    let is_alone = cancel_twins(first, found) && cancel_twins(second, found);
    let next = if is_alone { found.way } else { Way::CLAIM };
    swap(own, found.way.announced(), next) && is_alone
}

/// Cancels the other announcements of a new flow's key in a set, because a program cannot wait for
/// their outcome. Returns `false` if one may be published.
#[global]
fn cancel_twins(index: u32, own: &Found) -> bool {
    let Some(set) = FLOW_SETS.shared(index) else {
        return false;
    };
    let (tag, announced) = (own.way.tag(), own.way.announced());
    let own_position = own.slot.wrapping_sub(index * WAYS as u32) as usize;
    (0..WAYS).all(|position| {
        let other = read(way_in(set, position));
        if other == announced {
            position == own_position || swap(way_in(set, position), other, Way::CLAIM)
        } else {
            other.tag() != tag
        }
    })
}

/// Gives a claimed flow the way of its reply key. Returns `false` if another flow has that key. Of
/// two CPUs that do so at once at least one fails, because each takes a way before it looks.
#[global(claim_reply_way)]
pub fn claim_reply(key: &FlowKey, kind: Kind, slot: u32) -> bool {
    let hash = hash(key);
    let [first, second] = hash.sets(config::flow_sets(), kind, FLOW_REPLY);
    let (one, other) = (free_ways(first), free_ways(second));
    let (set, free) = if one >= other {
        (first, one)
    } else {
        (second, other)
    };
    let (position, own) = (
        set * WAYS as u32 + free % WAYS as u32,
        Way::reply(hash, slot),
    );
    let (Some(way), Some(flow)) = (way(position), flow(slot)) else {
        return false;
    };
    store!(flow.reply_way, position);
    swap(way, Way::FREE, own)
        && tagged(first, hash, own) == Way::FREE
        && tagged(second, hash, own) == Way::FREE
}

/// Eight times the number of a set's free ways, plus the position of one.
#[global]
fn free_ways(set: u32) -> u32 {
    let Some(set) = FLOW_SETS.shared(set) else {
        return 0;
    };
    let free = (0..WAYS).filter(|position| read(way_in(set, *position)) == Way::FREE);
    free.fold(0, |all, position| (all | 7) + 1 + position as u32)
}

/// Removes a flow, unless its way has changed since it was found.
#[inline(always)]
pub fn remove(found: &mut Found) -> bool {
    let was_established = found.way.is_established();
    let is_removed = found.way.is_live() && found.change(Way::CLAIM);
    if is_removed {
        abandon(found.slot, was_established);
    }
    found.way = Way::FREE;
    is_removed
}

/// Frees a claimed slot.
#[global(abandon_slot)]
pub fn abandon(slot: u32, was_established: bool) {
    if let (Some(way), Some(flow)) = (way(slot), flow(slot)) {
        if was_established {
            count(flow.kind(), -1);
        }
        clear(flow, slot);
        swap(way, Way::CLAIM, Way::FREE);
    }
}

/// Clears the record of a claimed slot, and frees the way of its reply key.
#[inline(always)]
fn clear(flow: &Shared<Flow>, slot: u32) {
    if !flow.is_forwarded()
        && let Some(way) = way(load!(flow.reply_way))
        && let reply = read(way)
        && reply.slot(0, FLOW_REPLY) == slot
    {
        swap(way, reply, Way::FREE);
    }
    flow.clear();
}

/// Establishes a flow. Returns `false` if another CPU has done so, or has evicted it.
#[global(establish_way)]
pub fn establish(found: &mut Found, kind: Kind) -> bool {
    let change = |it: &mut Found| !it.way.is_established() && it.change(it.way.established());
    // Another CPU may only have renewed its age, and this may be the connection's last packet for long.
    let mut again = *found;
    let is_changed = change(&mut again) || (reopen(&mut again).is_some() && change(&mut again));
    if is_changed {
        found.way = again.way;
        count(kind, 1);
    }
    is_changed
}

/// Changes the number of a kind's established flows.
#[inline(always)]
pub fn count(kind: Kind, change: i64) {
    if let Some(total) = way(table::count_position(config::flow_sets(), kind)) {
        total.atomic_add(change.cast_unsigned());
    }
}

/// How full the table is for a kind.
#[inline(always)]
pub fn occupancy(kind: Kind) -> Occupancy {
    let total = way(table::count_position(config::flow_sets(), kind)).map_or(0, Shared::<u64>::get);
    Occupancy {
        established: total.cast_signed().max(0).cast_unsigned() as u32,
        capacity: kind.capacity(config::flow_sets()),
    }
}

/// Records that a flow has a spill port.
#[inline(always)]
pub fn note_spill() {
    if let Some(word) = way(table::spill_position(config::flow_sets())) {
        word.update(1);
    }
}

/// Whether any flow of this table has had one.
#[global]
pub fn has_spilled() -> bool {
    way(table::spill_position(config::flow_sets())).is_some_and(|word| word.get() != 0)
}
