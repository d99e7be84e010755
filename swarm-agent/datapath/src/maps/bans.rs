//! Writes the maps `bans` and `ban_filter`. They are no tables of the reconciler, which compares
//! all of its entries at every change of any.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aya::maps::{Array, HashMap, Map, MapData};
use swarm_abi::allow_list::AllowedKey;
use swarm_abi::bans::{self, BanFilterPage, BanValue, PAGE_WORDS};
use swarm_abi::maps::names;
use swarm_agent_core::datapath::diff;
use swarm_model::bans::BanPlan;
use swarm_model::time::Timestamp;
use swarm_model::types::AddressRange;

use crate::bpf::syscall;
use crate::error::{StoreError, failed};
use crate::maps::kernel::{KernelMaps, absent_is_fine, as_hash};

/// A larger change of the wall clock against the programs' clock moves the ends of the bans.
const CLOCK_STEP: Duration = Duration::from_secs(1);

/// The two maps, and what was written to them.
#[derive(Debug)]
pub struct BanMaps {
    entries: HashMap<MapData, AllowedKey, BanValue>,
    filter: Map,
    /// The plan, and the wall time at which the programs' clock was zero. `None` before the first
    /// plan and after a failure.
    written: Option<(Arc<BanPlan>, Timestamp)>,
}

impl BanMaps {
    /// Takes `bans` and `ban_filter`.
    pub fn new(entries: Map, filter: Map) -> Result<Self, StoreError> {
        Ok(Self {
            entries: HashMap::try_from(as_hash(entries)).map_err(failed(names::BANS, "open"))?,
            filter,
            written: None,
        })
    }

    pub(crate) fn open(bpffs: &Path) -> Result<Self, StoreError> {
        let open = |name| KernelMaps::open_one(bpffs, name);
        Self::new(open(names::BANS)?, open(names::BAN_FILTER)?)
    }

    /// Changes the maps to a plan, and returns whether the programs' caches have to be emptied. The
    /// same plan again costs nothing, unless the wall clock was set or its last ban has ended.
    pub fn apply(&mut self, plan: &Arc<BanPlan>) -> Result<bool, StoreError> {
        let (now, boot) = clocks();
        let plan = if plan.end > now {
            Arc::clone(plan)
        } else {
            Arc::default()
        };
        let is_steady = |then: &Timestamp| boot.since(*then).max(then.since(boot)) < CLOCK_STEP;
        let (known, boot) = match self.written.take().filter(|(_, then)| is_steady(then)) {
            Some(written) => written,
            None => (Arc::new(self.read()?), boot),
        };
        let is_new = !Arc::ptr_eq(&known, &plan) && known != plan;
        if is_new {
            self.write(&known, &plan, boot)?;
        }
        self.written = Some((plan, boot));
        Ok(is_new)
    }

    /// The ranges in the kernel, with ends that no plan has, so that all are written again.
    fn read(&self) -> Result<BanPlan, StoreError> {
        let mut entries = BTreeMap::new();
        for key in self.entries.keys() {
            let key = key.map_err(failed(names::BANS, "read"))?;
            let range = AddressRange {
                address: IpAddr::from(key.client.addr),
                prefix_len: key.subnet_prefix_len().try_into().unwrap_or(u8::MAX),
            };
            entries.insert(range, Timestamp(0));
        }
        Ok(BanPlan {
            entries,
            ..BanPlan::default()
        })
    }

    /// A client that both plans ban is banned at every moment.
    fn write(&mut self, old: &BanPlan, new: &BanPlan, boot: Timestamp) -> Result<(), StoreError> {
        let key =
            |it: AddressRange| AllowedKey::subnet(bans::LIST, it.address.into(), it.prefix_len);
        let changes = diff(&new.entries, &old.entries);
        for (range, until) in changes.puts {
            let until_s = until.since(boot).as_nanos().div_ceil(1_000_000_000);
            let until_s = until_s.try_into().unwrap_or(u32::MAX);
            let written = self.entries.insert(&key(range), &BanValue { until_s }, 0);
            written.map_err(failed(names::BANS, "write"))?;
        }
        let mut old_pages = old.filter.as_chunks::<PAGE_WORDS>().0.iter();
        for (index, words) in (0..).zip(new.filter.as_chunks::<PAGE_WORDS>().0) {
            if old_pages.next() != Some(words) {
                self.write_page(index, words)?;
            }
        }
        self.write_page(
            bans::SWITCH,
            &[u64::from(!new.entries.is_empty()); PAGE_WORDS],
        )?;
        for range in changes.removals {
            let removed = absent_is_fine(self.entries.remove(&key(range)));
            removed.map_err(failed(names::BANS, "remove from"))?;
        }
        Ok(())
    }

    fn write_page(&mut self, index: u32, words: &[u64; PAGE_WORDS]) -> Result<(), StoreError> {
        let filter = Array::<_, BanFilterPage>::try_from(&mut self.filter);
        let written = filter.and_then(|mut it| it.set(index, &BanFilterPage { words: *words }, 0));
        written.map_err(failed(names::BAN_FILTER, "write"))
    }
}

/// The wall time now, and when the programs' clock was zero.
fn clocks() -> (Timestamp, Timestamp) {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH);
    let (wall, uptime) = (wall.unwrap_or_default(), syscall::monotonic());
    (
        Timestamp(0) + wall,
        Timestamp(0) + wall.saturating_sub(uptime),
    )
}
