//! The rows of a benchmark with their targets, printed as a table and as JSON. Every printed ratio
//! says how many times as good ours is: ours by the peer's for a rate, and the peer's by ours for a
//! cost.

use std::{fmt::Write as _, iter};

use serde_json::json;

/// Whether more or less is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// Ours is at least this many times the peer's.
    AtLeast,
    /// Ours is at most this many times the peer's.
    AtMost,
}

/// A figure of the table, with the samples that it is the median of.
#[derive(Debug, Clone)]
pub(crate) struct Median {
    value: f64,
    /// In the order of the turns: the samples of one index in a row were taken side by side.
    samples: Vec<f64>,
}

impl Median {
    pub(crate) fn of(samples: &[f64]) -> Self {
        Self {
            value: quantile(samples, 2),
            samples: samples.to_vec(),
        }
    }

    /// A limit, which is the same in every turn.
    pub(crate) const fn fixed(value: f64) -> Self {
        Self {
            value,
            samples: Vec::new(),
        }
    }

    /// The median of the differences within the turns. A machine that changes between two speeds
    /// can put the two medians themselves into different ones.
    pub(crate) fn minus(&self, other: &Self) -> Self {
        let differences = self.turns(other).map(|(own, other)| own - other);
        Self::of(&differences.collect::<Vec<_>>())
    }

    /// The ratio of two medians whose samples were not taken side by side.
    pub(crate) const fn over(&self, other: &Self) -> Self {
        Self {
            value: self.value / other.value,
            samples: Vec::new(),
        }
    }

    /// The same in another unit.
    pub(crate) fn map(&self, convert: impl Fn(f64) -> f64) -> Self {
        Self {
            value: convert(self.value),
            samples: self.samples.iter().copied().map(convert).collect(),
        }
    }

    /// Each sample with that of `other` in the same turn.
    fn turns<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (f64, f64)> + 'a {
        let others = other.samples.iter().copied();
        let others = others.chain(iter::repeat(other.value));
        self.samples.iter().copied().zip(others)
    }
}

/// One peer of a row.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    pub(crate) name: &'static str,
    pub(crate) value: Median,
    /// The ratio ours/peer to reach, if one is set. That of a cost is printed as its reciprocal.
    pub(crate) target: Option<(Wanted, f64)>,
}

/// One measured quantity.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) ours: Median,
    pub(crate) peers: Vec<Peer>,
}

impl Wanted {
    /// How many times as good `ours` is.
    fn ratio(self, ours: f64, peer: f64) -> f64 {
        match self {
            Self::AtLeast => ours / peer,
            Self::AtMost => peer / ours,
        }
    }
}

impl Peer {
    fn is_met(&self, ours: &Median) -> bool {
        let ratio = ours.value / self.value.value;
        self.target.is_none_or(|(wanted, target)| match wanted {
            Wanted::AtLeast => ratio >= target,
            Wanted::AtMost => ratio <= target,
        })
    }

    fn target_text(&self) -> String {
        self.target.map_or_else(String::new, |(wanted, target)| {
            format!(">= {:.2}x", wanted.ratio(target, 1.0))
        })
    }
}

impl Row {
    pub(crate) fn is_met(&self) -> bool {
        self.peers.iter().all(|peer| peer.is_met(&self.ours))
    }

    /// Without a target, the unit decides: more is better only of something per second, other than
    /// CPU time.
    fn wanted(&self) -> Wanted {
        match self.peers.iter().find_map(|peer| peer.target) {
            Some((wanted, _)) => wanted,
            None if self.unit.ends_with("/s") && self.unit != "ms/s" => Wanted::AtLeast,
            None => Wanted::AtMost,
        }
    }

    fn ratio(&self, peer: &Peer) -> f64 {
        self.wanted().ratio(self.ours.value, peer.value.value)
    }

    /// The first and the third quartile of the ratios of the single turns.
    fn spread(&self, peer: &Peer) -> [f64; 2] {
        let ratio = |(ours, peer)| self.wanted().ratio(ours, peer);
        let ratios: Vec<f64> = self.ours.turns(&peer.value).map(ratio).collect();
        [1, 3].map(|quarters| quantile(&ratios, quarters))
    }

    /// The columns about one peer.
    fn comparison(&self, peer: &Peer) -> String {
        let verdict = match peer.target {
            None => "",
            Some(_) if peer.is_met(&self.ours) => "ok",
            Some(_) => "MISSED",
        };
        let [low, high] = self.spread(peer);
        // A difference may be zero or negative, and then has no ratio.
        let ratios = if self.ours.value < 1e-9 {
            String::new()
        } else if self.ours.samples.is_empty() {
            format!("{:>7.3}x", self.ratio(peer))
        } else {
            format!("{:>7.3}x {low:>6.3}-{high:<6.3}", self.ratio(peer))
        };
        format!(
            "{:<20} {:>9.2} {ratios:<22}   {:<9} {verdict}",
            peer.name,
            peer.value.value,
            peer.target_text()
        )
    }
}

/// A line per row and peer.
pub(crate) fn text(rows: &[Row]) -> String {
    let width = rows.iter().map(|row| row.name.len()).fold(3, usize::max);
    let mut text = format!(
        "A ratio above 1 means that ours is better.\n\
         {:<width$} {:>6} {:>9}   {:<20} {:>9} {:>8} {:^13}   {:<9} verdict\n",
        "row", "unit", "ours", "peer", "peer's", "ratio", "quartiles", "target"
    );
    for row in rows {
        let (name, unit, ours) = (row.name, row.unit, row.ours.value);
        let comparisons = row.peers.iter().map(|peer| row.comparison(peer));
        for comparison in comparisons.chain(row.peers.is_empty().then(String::new)) {
            let line = format!("{name:<width$} {unit:>6} {ours:>9.2}   {comparison}");
            writeln!(text, "{}", line.trim_end()).expect("writing to a string cannot fail");
        }
    }
    text
}

/// One object per row and line.
pub(crate) fn json(bench: &str, rows: &[Row]) -> String {
    let mut text = String::new();
    for row in rows {
        let by_name = |value: &dyn Fn(&Peer) -> serde_json::Value| -> serde_json::Value {
            let pairs = row
                .peers
                .iter()
                .map(|peer| (peer.name.to_owned(), value(peer)));
            serde_json::Value::Object(pairs.collect())
        };
        let object = json!({
            "bench": bench,
            "row": row.name,
            "unit": row.unit,
            "better": if row.wanted() == Wanted::AtLeast { "more" } else { "less" },
            "ours": row.ours.value,
            "peers": by_name(&|peer| json!(peer.value.value)),
            "ratios": by_name(&|peer| json!(row.ratio(peer))),
            "quartiles": by_name(&|peer| json!(row.spread(peer))),
            "target": by_name(&|peer| json!(peer.target_text())),
            "ok": row.is_met(),
        });
        writeln!(text, "{object}").expect("writing to a string cannot fail");
    }
    text
}

/// The value that so many quarters of `values` are below, interpolated between its neighbours.
fn quantile(values: &[f64], quarters: usize) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_unstable_by(f64::total_cmp);
    let Some(last) = sorted.len().checked_sub(1) else {
        return f64::NAN;
    };
    let rank = last * quarters;
    let (below, above) = (sorted[rank / 4], sorted[rank.div_ceil(4)]);
    below + (above - below) * [0.0, 0.25, 0.5, 0.75][rank % 4]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(ours: f64) -> Row {
        let target = Some((Wanted::AtMost, 1.12));
        let veth = Peer {
            name: "veth",
            value: Median::fixed(10.0),
            target,
        };
        let vxlan = Peer {
            name: "vxlan",
            value: Median::fixed(20.0),
            target: None,
        };
        Row {
            name: "p50",
            unit: "us",
            ours: Median::of(&[ours]),
            peers: vec![veth, vxlan],
        }
    }

    #[test]
    fn a_target_is_a_ratio_to_its_peer() {
        assert!(row(11.0).is_met());
        assert!(!row(12.0).is_met());
    }

    #[test]
    fn a_row_is_one_json_object() {
        let text = json("overlay", &[row(8.0)]);
        let value: serde_json::Value = serde_json::from_str(text.trim()).unwrap();
        assert_eq!(value["ratios"]["veth"], json!(1.25));
        assert_eq!(value["target"]["veth"], json!(">= 0.89x"));
        assert_eq!(value["ok"], json!(true));
    }

    #[test]
    fn a_ratio_above_one_is_better_for_rates_and_for_costs() {
        for (unit, better, ratio) in [
            ("us", "less", 2.0),
            ("ms/Gb", "less", 2.0),
            ("ms/s", "less", 2.0),
            ("Gb/s", "more", 0.5),
            ("/s", "more", 0.5),
        ] {
            let mut row = Row { unit, ..row(10.0) };
            row.peers.remove(0);
            let value: serde_json::Value = serde_json::from_str(&json("", &[row])).unwrap();
            let shown = json!([value["better"], value["ratios"]["vxlan"]]);
            assert_eq!(shown, json!([better, ratio]), "{unit}");
        }
    }

    #[test]
    fn a_row_without_peers_has_its_own_figure() {
        let peers = Vec::new();
        assert!(text(&[Row { peers, ..row(8.0) }]).ends_with("\np50     us      8.00\n"));
    }

    #[test]
    fn a_figure_of_zero_or_less_has_no_ratio() {
        for ours in [0.0, 1e-15, -0.06] {
            let printed = text(&[row(ours)]);
            let words: Vec<_> = printed.lines().nth(2).unwrap().split_whitespace().collect();
            assert_eq!(words[3..], ["veth", "10.00", ">=", "0.89x", "ok"]);
        }
    }

    #[test]
    fn the_spread_is_that_of_the_ratios_within_turns() {
        let mut row = row(0.0);
        row.ours = Median::of(&[10.0, 40.0, 3.0, 8.0, 50.0]);
        row.peers[0].value = Median::of(&[10.0, 20.0, 1.0, 2.0, 10.0]);
        let rows = [row];
        let value: serde_json::Value = serde_json::from_str(&json("overlay", &rows)).unwrap();
        assert_eq!(value["ratios"]["veth"], json!(1.0));
        assert_eq!(value["quartiles"]["veth"], json!([0.25, 0.5]));
        assert_eq!(value["quartiles"]["vxlan"], json!([0.5, 2.5]));
        assert!(text(&rows).contains("1.000x  0.250-0.500"));
    }

    #[test]
    fn a_floor_is_taken_off_each_turn() {
        let net = Median::of(&[5.0, 9.0, 7.0]).minus(&Median::of(&[1.0, 2.0, 4.0]));
        assert_eq!(
            json!([net.value, net.samples]),
            json!([4.0, [4.0, 7.0, 3.0]])
        );
    }

    #[test]
    fn the_median_is_the_middle() {
        assert!((Median::of(&[3.0, 1.0, 2.0]).value - 2.0).abs() < f64::EPSILON);
        assert!((Median::of(&[4.0, 1.0, 2.0, 3.0]).value - 2.5).abs() < f64::EPSILON);
    }
}
