//! Lists the differences between the contents of the maps and a plan, for `datapath verify`.

use swarm_agent_core::datapath::{DesiredMaps, diff};

use crate::maps::tables::{ForEachTable, Table};
use crate::reconcile::report::{Difference, DifferenceKind, VerifyReport};

/// Lists every entry of `actual` that is not as in `desired`.
pub(super) fn compare(actual: &DesiredMaps, desired: &DesiredMaps) -> VerifyReport {
    let mut comparer = Comparer {
        actual,
        desired,
        report: VerifyReport::default(),
    };
    let Ok(()) = comparer.visit_all();
    comparer.report
}

struct Comparer<'a> {
    actual: &'a DesiredMaps,
    desired: &'a DesiredMaps,
    report: VerifyReport,
}

impl ForEachTable for Comparer<'_> {
    type Error = std::convert::Infallible;

    fn visit<T: Table>(&mut self) -> Result<(), Self::Error> {
        let (actual, desired) = (T::of(self.actual), T::of(self.desired));
        let delta = diff(desired, actual);
        self.report.compared += actual.len().max(desired.len());
        for (key, wanted) in &delta.puts {
            let found = actual.get(key);
            let kind = if found.is_some() {
                DifferenceKind::Changed
            } else {
                DifferenceKind::Missing
            };
            self.report
                .differences
                .push(difference::<T>(kind, key, found, Some(wanted)));
        }
        for key in &delta.removals {
            let found = actual.get(key);
            let kind = DifferenceKind::Unexpected;
            self.report
                .differences
                .push(difference::<T>(kind, key, found, None));
        }
        Ok(())
    }
}

fn difference<T: Table>(
    kind: DifferenceKind,
    key: &T::Key,
    found: Option<&T::Value>,
    wanted: Option<&T::Value>,
) -> Difference {
    Difference {
        map: T::NAME,
        kind,
        key: format!("{key:?}"),
        found: found.map(|value| shortened(format!("{value:?}"))),
        wanted: wanted.map(|value| shortened(format!("{value:?}"))),
    }
}

/// A Maglev table has a thousand numbers; the first few identify it.
fn shortened(text: String) -> String {
    const LONGEST: usize = 200;
    match text.char_indices().nth(LONGEST) {
        Some((end, _)) => text.get(..end).unwrap_or(&text).to_owned() + "...",
        None => text,
    }
}
