extern crate std;
use std::vec::Vec;

use proptest::prelude::*;

use super::*;

/// Shortly before the clock wraps.
const START: u32 = u32::MAX - 500;

const fn after(ms: u32) -> u32 {
    START.wrapping_add(ms)
}

#[test]
fn a_suspect_is_ejected_once_two_checks_have_timed_out() {
    let mut mark = Mark::default();
    for _ in 0..100 {
        mark.suspect(START);
    }
    assert!(!mark.eject_if_silent(after(5_000)), "retransmissions alone");
    mark.check(after(5_000));
    assert!(!mark.eject_if_silent(after(9_000)), "one lost packet");
    mark.check(after(9_000));
    mark.check(after(9_300));
    assert!(!mark.eject_if_silent(after(9_399)));
    assert!(mark.eject_if_silent(after(9_400)));
    assert!(!mark.eject_if_silent(after(9_500)), "only once");
}

#[test]
fn an_ejected_backend_is_tried_once_a_second() {
    let mut mark = Mark::default();
    mark.refuse(START);
    assert!(mark.eject_if_refused(after(1)));
    let times = (0..3_500).step_by(10);
    let tried = times.filter(|ms| mark.try_ejected(after(*ms)) == Rank::Free);
    assert_eq!(tried.collect::<Vec<_>>(), [1_000, 2_000, 3_000]);
    assert!(mark.is_live(after(17_999)) && !mark.is_live(after(18_000)));
}

#[test]
fn a_backend_that_is_gone_yields_its_ejection() {
    let mut all = Ejections {
        backend_count: 3,
        ..Ejections::default()
    };
    let mut eject = |index: usize, backend_be, now_ms| {
        all.marks[index].begin(backend_be);
        all.marks[index].refuse(now_ms);
        all.marks[index].eject_if_refused(now_ms);
        let ejected = all.ejected(now_ms).map(|mark| mark.backend_be);
        ejected.collect::<Vec<_>>()
    };
    assert_eq!(eject(0, 7, START), [7]);
    assert_eq!(eject(1, 8, after(2_000)), [7]);
    assert_eq!(eject(1, 8, after(3_000)), [8]);
}

proptest! {
    #[test]
    fn one_backend_is_always_left_and_at_most_half_are_ejected_for_refusing(
        backend_count in 0_u32..40,
        marks in prop::array::uniform16((0_u8..5, 0_u32..20_000)),
    ) {
        let marks = marks.map(|(state, ms)| Mark { state, tried_ms: after(ms), ..Mark::default() });
        let all = Ejections { backend_count, marks, ..Ejections::default() };
        let now_ms = after(20_000);
        let proven = marks.iter().filter(|mark| mark.is_proven(now_ms)).count();
        let is_silent = |mark: &&Mark| mark.state == MARK_SILENT && mark.is_live(now_ms);
        let (silent, count) = (marks.iter().filter(is_silent).count(), backend_count as usize);
        let expected = silent.min(count.saturating_sub(1)).max(proven.min(count / 2));
        prop_assert_eq!(all.ejected(now_ms).count(), expected);
    }
}
