use alloc::vec;
use core::{
    net::{Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use proptest::prelude::*;

use super::*;
use crate::fixtures::at;

fn ranges(texts: &str) -> Vec<AddressRange> {
    texts.split(' ').map(|text| text.parse().unwrap()).collect()
}

fn add(texts: &str, seconds: Option<u64>) -> BanChange {
    BanChange::Add {
        ranges: ranges(texts),
        duration: seconds.map(Duration::from_secs),
    }
}

#[derive(Default)]
struct List(BTreeMap<u8, BanShard>);

impl List {
    /// Also returns how many shards were written.
    fn apply(&mut self, request: &BanChange, now: u64) -> (usize, BanOutcome) {
        let shards: Vec<_> = self.0.values().collect();
        let (shards, outcome) = change(&shards, request, at(now)).unwrap();
        let written = shards.len();
        self.0.extend(shards.into_iter().map(|it| (it.number, it)));
        (written, outcome)
    }

    fn stored(&self) -> Vec<(String, Timestamp)> {
        let bans = in_force(self.0.values(), Timestamp(0));
        let mut bans: Vec<_> = bans.map(|ban| (ban.range.to_string(), ban.until)).collect();
        bans.sort();
        bans
    }
}

#[test]
fn a_range_has_one_form_and_one_shard() {
    for (text, expected) in [
        ("203.0.113.9/32", "203.0.113.9"),
        ("203.0.113.9/24", "203.0.113.0/24"),
        ("203.0.113.9/0", "0.0.0.0/0"),
        ("::ffff:203.0.113.9", "203.0.113.9"),
        ("::ffff:203.0.113.9/120", "203.0.113.0/24"),
        ("2001:DB8::1/64", "2001:db8::/64"),
    ] {
        assert_eq!(ranges(text)[0].to_string(), expected);
    }
    for text in [
        "",
        "web",
        "1.2.3",
        "1.2.3.4/",
        "1.2.3.4/33",
        "1.2.3.4/+8",
        "::/129",
        "fe80::1%eth0",
    ] {
        assert!(text.parse::<AddressRange>().is_err(), "{text}");
    }
    let stored = ranges("203.0.113.9 203.0.113.0/24 2001:db8::/64").into_iter();
    assert_eq!(stored.map(shard_of).collect::<Vec<_>>(), [49, 56, 8]);
}

#[test]
fn a_ban_is_never_shortened_and_goes_with_the_next_change_after_its_end() {
    let mut list = List::default();
    list.apply(&add("192.0.2.1 192.0.2.2", Some(60)), 0);
    assert_eq!(list.apply(&add("192.0.2.1", Some(10)), 0).0, 0);
    assert_eq!(list.apply(&add("192.0.2.1", None), 0).0, 1);
    let forever = ("192.0.2.1".into(), Ban::FOREVER);
    assert_eq!(
        list.stored(),
        [forever.clone(), ("192.0.2.2".into(), at(60))]
    );
    list.apply(&add("2001:db8::/32", Some(5)), 60);
    assert_eq!(list.stored(), [forever, ("2001:db8::/32".into(), at(65))]);
}

#[test]
fn a_removal_says_what_was_not_banned_and_what_still_is() {
    let remove = |texts: &str| {
        let (mut host, mut swarm) = (List::default(), List::default());
        host.apply(&add("192.0.2.1 192.0.2.0/28 198.51.100.1", None), 0);
        swarm.apply(&add("203.0.113.1", None), 0);
        let ranges = ranges(texts);
        let swarm = unchanged(swarm.0.values(), &ranges, at(0));
        let removal = BanChange::Remove {
            ranges: ranges.clone(),
        };
        let warnings = removal_warnings(&ranges, &host.apply(&removal, 0).1, &swarm);
        warnings
            .map(|all| all.join("; "))
            .map_err(|error| error.message)
    };
    let wider = "this host's ban of 192.0.2.0/28 still applies";
    assert_eq!(remove("198.51.100.1"), Ok(String::new()));
    assert_eq!(remove("192.0.2.1"), Ok(wider.into()));
    assert_eq!(
        remove("192.0.2.2"),
        Err(format!("no ban was removed: {wider}"))
    );
    assert_eq!(
        remove("::1 ::2"),
        Ok("there was no ban of ::1 and 1 more".into())
    );
    assert!(remove("203.0.113.1").unwrap_err().contains("on a manager"));
}

#[test]
fn the_parts_of_a_change_are_small_and_add_up_to_it() {
    let texts: Vec<_> = (0..=255).map(|host| format!("192.0.2.{host}")).collect();
    let request = add(&texts.join(" "), Some(60));
    let (mut whole, mut parts) = (List::default(), List::default());
    whole.apply(&request, 0);
    for part in split(&request) {
        assert!(parts.apply(&part, 0).0 <= SHARDS_PER_PART.into());
    }
    assert_eq!(parts.0, whole.0);
}

#[test]
fn a_list_has_a_limit() {
    let many = (0..).take(MAX_BANS + 1);
    let request = BanChange::Add {
        ranges: many
            .map(|it: u32| IpAddr::from(it.to_be_bytes()).into())
            .collect(),
        duration: None,
    };
    let refused = change(&[], &request, at(0)).unwrap_err().message;
    assert!(refused.starts_with("too many bans"), "{refused}");
}

#[test]
fn only_ranges_that_cover_an_own_address_are_refused() {
    let own = || ["192.0.2.7", "2001:db8::7"].map(|ip| (ip.parse().unwrap(), "node a".into()));
    for refused in ranges("192.0.2.7 192.0.2.0/24 0.0.0.0/0 2001:db8::/32 ::/0") {
        assert!(check_addresses(&[refused], own()).is_err(), "{refused}");
    }
    let others = ranges("192.0.2.8 192.0.2.0/30 ::/8 2001:db8:1::/48");
    assert_eq!(check_addresses(&others, own()), Ok(()));
}

#[test]
fn a_range_lasts_as_long_as_the_wider_ones_around_it() {
    let all = ranges("10.0.0.0/8 10.1.0.0/16 10.1.0.1 10.2.0.1 10.2.0.1 11.0.0.1");
    let bans = all.into_iter().zip([20, 30, 10, 40, 10, 10]);
    let bans: Vec<_> = bans
        .map(|(range, end)| Ban {
            range,
            until: at(end),
        })
        .collect();
    let plan = BanPlan::new(&bans);
    let ends: Vec<_> = plan.entries.into_values().collect();
    assert_eq!(
        (ends, plan.end),
        (vec![at(20), at(30), at(30), at(40), at(10)], at(40))
    );
    assert_eq!(BanPlan::new(&[]), BanPlan::default());
}

fn address() -> impl Strategy<Value = IpAddr> {
    prop_oneof![
        any::<u32>().prop_map(|bits| IpAddr::V4(Ipv4Addr::from(bits))),
        any::<u128>().prop_map(|bits| IpAddr::V6(Ipv6Addr::from(bits))),
    ]
}

proptest! {
    #[test]
    fn the_filter_has_every_banned_address_and_texts_are_read_back(
        clients in prop::collection::vec((address(), 0..=128_u8), 1..4),
    ) {
        let ban = |&(address, prefix_len): &(IpAddr, u8)| Ban {
            range: AddressRange { address, prefix_len }.canonical(),
            until: Ban::FOREVER,
        };
        let bans: Vec<Ban> = clients.iter().map(ban).collect();
        let plan = BanPlan::new(&bans);
        for ((client, _), Ban { range, .. }) in clients.into_iter().zip(bans) {
            prop_assert_eq!(range.to_string().parse(), Ok(range));
            for address in [client, range.address, range.last()] {
                let bit = swarm_abi::bans::bit(&address.into());
                let word = plan.filter[usize::try_from(bit / 64).unwrap()];
                prop_assert_eq!(word >> (bit % 64) & 1, 1, "{} of {}", address, range);
            }
        }
    }
}
