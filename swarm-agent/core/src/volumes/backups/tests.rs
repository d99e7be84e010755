use alloc::{string::ToString as _, vec};

use super::*;

const HOUR: u64 = 3_600_000_000_000;
/// Monday, 2027-01-04, 00:00 UTC.
const MONDAY: u64 = 1_799_020_800_000_000_000;

/// Snapshots that were made so many hours before [`MONDAY`], with that number as their identifier.
fn listing(volume: &str, group: &[&str], ages: &[u64]) -> (String, Vec<Snapshot>) {
    let snapshot = |age: &u64| Snapshot {
        id: age.to_string(),
        volume: volume.into(),
        run: MONDAY - age,
        time: Timestamp(MONDAY - age * HOUR),
        group: group.iter().map(|it| (*it).into()).collect(),
        ..Snapshot::default()
    };
    (volume.into(), ages.iter().map(snapshot).collect())
}

fn days(days: u32) -> Retention {
    Retention {
        days,
        ..Retention::default()
    }
}

#[test]
fn the_last_snapshot_of_each_kept_period_stays_and_so_do_young_and_protected_ones() {
    let ages = [1, 2, 25, 26, 49, 73, 24 * 7, 24 * 7 + 1, 24 * 8, 24 * 400];
    let all = Listings::from([listing("a", &["a"], &ages)]);
    let weekly = Retention {
        weeks: 2,
        ..days(2)
    };
    let yearly = Retention {
        years: 9,
        ..days(0)
    };
    for (keep, protected, later, expected) in [
        (weekly, &[][..], 0, "26 49 73 168 192 9600"),
        (weekly, &["49".into()], 0, "26 73 168 192 9600"),
        (yearly, &[], 0, "25 26 49 168 169 192"),
        // Only periods with a snapshot count.
        (days(4), &[], 24 * 900, "2 26 168 169 192 9600"),
    ] {
        let old = expired(
            "a",
            &all,
            (keep, protected),
            Timestamp(MONDAY + later * HOUR),
        );
        assert_eq!(old.join(" "), expected);
    }
}

#[test]
fn a_snapshot_of_half_a_group_displaces_no_whole_one_and_is_not_restored_in_place() {
    let group = ["a", "b"];
    let all = Listings::from([
        listing("a", &group, &[30, 40, 60]),
        listing("b", &group, &[40, 60]),
    ]);
    assert_eq!(
        expired("a", &all, (days(1), &[]), Timestamp(MONDAY)),
        ["60"]
    );
    let found = |at: Option<u64>, new_name: &str, all: &Listings| {
        let request = RestoreOrder {
            volume: "a".into(),
            at: at.map(|age| Timestamp(MONDAY - age * HOUR)),
            new_name: new_name.into(),
            is_forced: true,
        };
        match search(&request, all) {
            Search::Found(all) => all.iter().map(|it| it.volume.clone() + &it.id).collect(),
            Search::List(text) | Search::Failed(text) => vec![text],
        }
    };
    assert_eq!(found(None, "", &all), ["a40", "b40"]);
    assert_eq!(found(Some(41), "", &all), ["a60", "b60"]);
    assert_eq!(found(None, "new", &all), ["a30"]);
    assert!(found(Some(61), "", &all)[0].starts_with("the oldest snapshot of volume a is from"));
    let mut forged = Listings::from([listing("a", &group, &[40])]);
    assert_eq!(found(None, "", &forged), ["b"]);
    forged.extend([listing("b", &["b"], &[40])]);
    assert!(found(None, "", &forged)[0].contains("is complete for its group"));
}

fn order(at: Option<Timestamp>, new_name: &str) -> RestoreOrder {
    RestoreOrder {
        volume: "a".into(),
        at,
        new_name: new_name.into(),
        is_forced: true,
    }
}

#[test]
fn a_partial_snapshot_displaces_no_whole_one_and_is_restored_only_by_name_into_a_new_volume() {
    let (name, mut own) = listing("a", &["a"], &[30, 40, 60]);
    own[0].is_partial = true;
    let [partial, whole] = [0, 1].map(|index| Search::Found(vec![own[index].clone()]));
    let named = Some(own[0].time + SECOND);
    let rescue = "`volume restore --at 2027-01-02T18:00:01Z --as NEW a`";
    let names_rescue = |found| matches!(found, Search::Failed(text) if text.contains(rescue));
    let only_partial = Listings::from([(name.clone(), own[..1].to_vec())]);
    let all = Listings::from([(name, own)]);

    assert_eq!(
        expired("a", &all, (days(1), &[]), Timestamp(MONDAY)),
        ["60"]
    );
    assert_eq!(search(&order(None, ""), &all), whole);
    assert_eq!(search(&order(None, "new"), &all), whole);
    assert_eq!(search(&order(Some(Timestamp(MONDAY)), "new"), &all), whole);
    assert_eq!(search(&order(named, "new"), &all), partial);
    assert!(names_rescue(search(&order(named, ""), &all)));
    assert!(names_rescue(search(&order(None, "new"), &only_partial)));
}

#[test]
fn a_partial_snapshot_of_one_member_makes_its_group_incomplete() {
    let mut of_b = listing("b", &["a", "b"], &[30, 40]);
    of_b.1[0].is_partial = true;
    let all = Listings::from([listing("a", &["a", "b"], &[30, 40]), of_b]);

    let earlier = vec![all["a"][1].clone(), all["b"][1].clone()];
    assert_eq!(search(&order(None, ""), &all), Search::Found(earlier));
}

#[test]
fn an_unreadable_snapshot_stops_a_restore_that_does_not_name_its_own() {
    let (_, own) = listing("", &[], &[60, 30]);
    let unreadable = ["state/snapshots/4711".into()];
    let restore = |at| {
        let found = search_state(&own, at);
        check_readable(&unreadable, found.as_ref().ok().copied(), at)?;
        found
    };

    for at in [None, Some(Timestamp(MONDAY))] {
        let refusal = restore(at).unwrap_err();
        assert!(refusal.contains("state/snapshots/4711"), "{refusal}");
        assert!(refusal.contains("`--at 2027-01-02T18:00:01Z`"), "{refusal}");
    }
    for snapshot in &own {
        assert_eq!(restore(Some(snapshot.time + SECOND)), Ok(snapshot));
    }
    let too_early = restore(Some(Timestamp(0))).unwrap_err();
    assert!(
        too_early.ends_with("no readable snapshot fits"),
        "{too_early}"
    );
}

#[test]
fn a_slow_upload_counts_as_work_and_an_idle_process_does_not() {
    let idle_after_ten_minutes = |bytes_per_second: u64, cpu_percent: u32| {
        let mut watchdog = Watchdog::default();
        let observe = |seconds| {
            let elapsed = Duration::from_secs(seconds);
            let (read_bytes, cpu) = (seconds * bytes_per_second, elapsed * cpu_percent / 100);
            watchdog.observe(
                Work {
                    done_bytes: 0,
                    read_bytes,
                    cpu,
                },
                elapsed,
            )[0]
            .as_secs()
        };
        (0..=600).map(observe).max().unwrap()
    };
    // 64 kbit/s, and a prune that computes with a fifth of a CPU.
    assert!(idle_after_ten_minutes(8000, 0) < 10);
    assert!(idle_after_ten_minutes(0, 20) < 30);
    assert!(idle_after_ten_minutes(100, 1) > 300);
}
