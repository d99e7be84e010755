//! Lists of bans, and what the kernel gets of them. The swarm has one list, and each host another
//! one of its own. Both follow the same rules.

mod nodes;
mod plan;
#[cfg(test)]
mod tests;

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use core::net::IpAddr;

pub use nodes::owned_addresses;
pub use plan::BanPlan;
use swarm_abi::Addr;

use crate::{
    error::{Code, ControlError},
    hash,
    limits::MAX_BANS,
    time::Timestamp,
    types::{AddressRange, Ban, BanChange, BanOutcome, BanShard, Network},
};

/// The shards of a list.
pub const SHARDS: u8 = 64;
/// The shards in a part of a change.
const SHARDS_PER_PART: u8 = 4;

/// Stored lists depend on this function, so it must not change.
fn shard_of(range: AddressRange) -> u8 {
    let hash = hash::of_bytes(&[&Addr::from(range.address).octets(), &[range.prefix_len]]);
    hash::mix(hash).to_le_bytes()[0] % SHARDS
}

/// The bans of a list that have not ended.
pub fn in_force<'a>(
    list: impl IntoIterator<Item = &'a BanShard>,
    now: Timestamp,
) -> impl Iterator<Item = &'a Ban> {
    let all = list.into_iter().flat_map(|shard| &shard.bans);
    all.filter(move |ban| ban.until > now)
}

/// Refuses ranges that cover one of these addresses. Each comes with the name of its owner.
pub fn check_addresses(
    ranges: &[AddressRange],
    owned: impl IntoIterator<Item = (IpAddr, String)>,
) -> Result<(), ControlError> {
    let first = split_covering(&mut ranges.to_vec(), owned)
        .into_iter()
        .next();
    first.map_or(Ok(()), |text| {
        Err(ControlError::new(
            Code::InvalidArgument,
            format!("cannot ban {text}"),
        ))
    })
}

/// Removes the ranges that cover one of these addresses. Returns each of them with the reason.
pub fn split_covering(
    ranges: &mut Vec<AddressRange>,
    owned: impl IntoIterator<Item = (IpAddr, String)>,
) -> Vec<String> {
    let owned = owned.into_iter();
    let owned: BTreeMap<AddressRange, String> = owned.map(|(ip, it)| (ip.into(), it)).collect();
    let mut removed = Vec::new();
    ranges.retain(|range| {
        let range = range.canonical();
        let next = owned.range(range..).next();
        let covered = next.filter(|(address, _)| range.covers(**address));
        removed.extend(covered.map(|(address, owner)| {
            format!("{range}: it covers {address}, an address of {owner}")
        }));
        covered.is_none()
    });
    removed
}

/// The additions that give another list these bans, each for the time that it has left.
pub fn as_additions<'a>(
    list: impl IntoIterator<Item = &'a BanShard>,
    now: Timestamp,
) -> Vec<BanChange> {
    let mut by_end: BTreeMap<Timestamp, Vec<AddressRange>> = BTreeMap::new();
    for ban in in_force(list, now) {
        by_end.entry(ban.until).or_default().push(ban.range);
    }
    let additions = by_end.into_iter().map(|(until, ranges)| BanChange::Add {
        ranges,
        duration: (until != Ban::FOREVER).then(|| until.since(now)),
    });
    additions.collect()
}

/// Refuses the gateway of the ingress network, which tasks log in place of a client whose address
/// is hidden from them. A wider range is a ban of other clients.
pub fn check_gateway(
    ranges: &[AddressRange],
    ingress: Option<&Network>,
) -> Result<(), ControlError> {
    let gateway = ingress.and_then(|it| Some(IpAddr::from(it.allocation?.gateway)));
    match gateway.filter(|it| ranges.iter().any(|range| range.canonical() == (*it).into())) {
        None => Ok(()),
        Some(gateway) => Err(ControlError::new(
            Code::InvalidArgument,
            format!(
                "cannot ban {gateway}: it is the gateway of the ingress network, not a client. A \
                 task sees it in place of an IPv6 client if it listens only on IPv4, and in place \
                 of a client whose address is in one of its own networks"
            ),
        )),
    }
}

/// The shards that a change replaces, and its outcome. Bans that have ended are dropped from these
/// shards, and from one more.
pub fn change(
    list: &[&BanShard],
    change: &BanChange,
    now: Timestamp,
) -> Result<(Vec<BanShard>, BanOutcome), ControlError> {
    let (BanChange::Add { ranges, .. } | BanChange::Remove { ranges }) = change;
    let ranges = sorted(ranges);
    let mut edit = Edit::new(list, now);
    let mut outcome = BanOutcome::default();
    if let BanChange::Add { duration, .. } = change {
        let until = duration.map_or(Ban::FOREVER, |duration| now + duration);
        for range in ranges {
            let end = edit.shard(shard_of(range)).entry(range).or_insert(until);
            *end = until.max(*end);
        }
        let count = edit.ranges().count();
        if count > MAX_BANS {
            let text =
                format!("too many bans: the list would have {count}, the limit is {MAX_BANS}");
            return Err(ControlError::new(Code::InvalidArgument, text));
        }
    } else {
        for range in &ranges {
            if edit.shard(shard_of(*range)).remove(range).is_none() {
                outcome.missing.push(*range);
            }
        }
        outcome.covering = edit.ranges().find(|ban| covers_any(*ban, &ranges));
    }
    Ok((edit.into_shards(), outcome))
}

/// A change in parts that each rewrite few shards. A Raft entry with a whole list would hold up the
/// leader's heartbeats.
pub fn split(change: &BanChange) -> Vec<BanChange> {
    let (BanChange::Add { ranges, .. } | BanChange::Remove { ranges }) = change;
    let mut parts: BTreeMap<u8, Vec<AddressRange>> = BTreeMap::new();
    for range in ranges.iter().map(|range| range.canonical()) {
        let part = parts.entry(shard_of(range) / SHARDS_PER_PART);
        part.or_default().push(range);
    }
    let part = |ranges| match *change {
        BanChange::Add { duration, .. } => BanChange::Add { ranges, duration },
        BanChange::Remove { .. } => BanChange::Remove { ranges },
    };
    parts.into_values().map(part).collect()
}

/// The outcome of a removal for a list that this host may not change.
pub fn unchanged<'a>(
    list: impl IntoIterator<Item = &'a BanShard>,
    ranges: &[AddressRange],
    now: Timestamp,
) -> BanOutcome {
    let missing = sorted(ranges);
    let mut bans = in_force(list, now).map(|ban| ban.range);
    BanOutcome {
        covering: bans.find(|ban| covers_any(*ban, &missing)),
        missing,
    }
}

/// The warnings about a removal from the host's list and the swarm's. A range without a ban is no
/// error, because its ban may just have ended, unless nothing was removed and it is still banned.
pub fn removal_warnings(
    ranges: &[AddressRange],
    host: &BanOutcome,
    swarm: &BanOutcome,
) -> Result<Vec<String>, ControlError> {
    let is_missing = |range: &&AddressRange| swarm.missing.binary_search(range).is_ok();
    let missing: Vec<_> = host.missing.iter().filter(is_missing).collect();
    let of_host = host
        .covering
        .map(|ban| format!("this host's ban of {ban} still applies"));
    let of_swarm = swarm.covering.map(|ban| {
        format!("the swarm's ban of {ban} still applies; `ban rm {ban}` on a manager removes it")
    });
    let mut warnings: Vec<String> = of_host.into_iter().chain(of_swarm).collect();
    if !warnings.is_empty() && missing.len() == sorted(ranges).len() {
        let text = format!("no ban was removed: {}", warnings.join(", and "));
        return Err(ControlError::new(Code::FailedPrecondition, text));
    }
    let named = match missing[..] {
        [] => None,
        [only] => Some(only.to_string()),
        [first, ..] => Some(format!("{first} and {} more", missing.len() - 1)),
    };
    warnings.extend(named.map(|named| format!("there was no ban of {named}")));
    Ok(warnings)
}

fn sorted(ranges: &[AddressRange]) -> Vec<AddressRange> {
    let mut ranges: Vec<_> = ranges.iter().map(|range| range.canonical()).collect();
    ranges.sort_unstable();
    ranges.dedup();
    ranges
}

fn covers_any(ban: AddressRange, sorted: &[AddressRange]) -> bool {
    let next = sorted.get(sorted.partition_point(|range| *range < ban));
    next.is_some_and(|range| ban.covers(*range))
}

type Ends = BTreeMap<AddressRange, Timestamp>;

/// A list with copies of the shards that may change.
struct Edit<'a> {
    stored: BTreeMap<u8, &'a BanShard>,
    copies: BTreeMap<u8, Ends>,
    now: Timestamp,
}

impl<'a> Edit<'a> {
    fn new(list: &[&'a BanShard], now: Timestamp) -> Self {
        let mut edit = Self {
            stored: list.iter().map(|shard| (shard.number, *shard)).collect(),
            copies: BTreeMap::new(),
            now,
        };
        let has_ended = |ban: &Ban| ban.until <= now;
        if let Some(stale) = list.iter().find(|it| it.bans.iter().any(has_ended)) {
            edit.shard(stale.number);
        }
        edit
    }

    fn shard(&mut self, number: u8) -> &mut Ends {
        self.copies.entry(number).or_insert_with(|| {
            let bans = in_force(self.stored.get(&number).copied(), self.now);
            bans.map(|ban| (ban.range, ban.until)).collect()
        })
    }

    fn ranges(&self) -> impl Iterator<Item = AddressRange> {
        let kept = self.stored.values().copied();
        let kept = kept.filter(|shard| !self.copies.contains_key(&shard.number));
        let copied = self.copies.values().flat_map(Ends::keys).copied();
        in_force(kept, self.now).map(|ban| ban.range).chain(copied)
    }

    fn into_shards(self) -> Vec<BanShard> {
        let changed = self.copies.into_iter().filter_map(|(number, ends)| {
            let bans = ends.into_iter().map(|(range, until)| Ban { range, until });
            let (bans, stored) = (bans.collect::<Vec<_>>(), self.stored.get(&number));
            let is_same = stored.map_or(bans.is_empty(), |stored| stored.bans == bans);
            let meta = stored.map_or_default(|stored| stored.meta);
            (!is_same).then_some(BanShard { number, meta, bans })
        });
        changed.collect()
    }
}
