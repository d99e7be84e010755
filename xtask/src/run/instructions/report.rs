//! The guest's counts as a table, and as JSON with the fields that the chart reads.

use serde_json::{Value, json};

use super::rows::{OURS, PEERS, Row};

#[derive(Debug)]
pub(super) struct Report {
    pub(super) text: String,
    pub(super) json: String,
    /// Whether the guest has printed every count.
    pub(super) is_complete: bool,
    pub(super) is_met: bool,
}

impl Report {
    pub(super) fn new(rows: &[Row], console: &str) -> Self {
        let peers = PEERS.map(|(name, _)| format!("{name:>18}")).concat();
        let text = format!(
            "Instructions. A ratio above 1 means that ours needs fewer.\n\
             {:<23}{OURS:>9}  spread{peers}  targets\n",
            "row"
        );
        let mut report = Self {
            text,
            json: String::new(),
            is_complete: true,
            is_met: true,
        };
        for row in rows {
            let line = report
                .add(row, console)
                .unwrap_or_else(|| "   FAILED".to_owned());
            report
                .text
                .extend([format!("{:<23}{}\n", row.name(), line.trim_end())]);
            report.is_complete &= row.cells().all(|it| count(console, it, row.mode).is_some());
        }
        report
    }

    /// Adds a row's JSON and returns its columns, if we have a count.
    fn add(&mut self, row: &Row, console: &str) -> Option<String> {
        let [ours, least, most] = count(console, (OURS, row.path), row.mode)?;
        let spread = (most - least) / ours * 100.0;
        let mut columns = vec![format!("{ours:>9}{spread:>6.1} %")];
        let mut object = json!({
            "bench": "ipvs", "row": row.name(), "unit": "instructions", "better": "less",
            "ours": ours, "peers": {}, "ratios": {},
        });
        for ((name, set), path) in PEERS.into_iter().zip(row.peers) {
            let cell = match path.map(|path| count(console, (set, path), row.mode)) {
                None => String::new(),
                Some(None) => "FAILED".to_owned(),
                Some(Some([theirs, ..])) => {
                    object["peers"][name] = json!(theirs);
                    object["ratios"][name] = json!(theirs / ours);
                    format!("{theirs} {:.2}x", theirs / ours)
                }
            };
            columns.push(format!("{cell:>18}"));
        }
        let mut is_met = true;
        for (target, is_ok) in targets(row, ours, &object["ratios"]) {
            columns.push(format!(
                "  {target} {}",
                if is_ok { "ok" } else { "MISSED" }
            ));
            is_met &= is_ok;
        }
        object["ok"] = json!(is_met);
        self.is_met &= is_met;
        self.json.extend([format!("{object}\n")]);
        Some(columns.concat())
    }
}

/// Each target of a row, and whether it is met.
fn targets(row: &Row, ours: f64, ratios: &Value) -> impl Iterator<Item = (String, bool)> {
    let own = row
        .most_instructions()
        .map(|most| (format!("<= {most}"), ours <= most));
    let lead = row.least_lead().zip(ratios["Docker"].as_f64());
    own.into_iter()
        .chain(lead.map(|(least, lead)| (format!(">= {least}x"), lead >= least)))
}

/// The median, least and greatest count of a figure's batches.
fn count(console: &str, (set, path): (&str, &str), mode: &str) -> Option<[f64; 3]> {
    let start = format!("{set} {path}/{mode}: ");
    let line = console.lines().find_map(|line| line.strip_prefix(&start))?;
    let numbers = line.split_whitespace().map(|word| word.parse().ok());
    numbers.collect::<Option<Vec<_>>>()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::{super::rows, *};

    #[test]
    fn a_lost_row_a_missed_target_and_a_failed_count_are_all_shown() {
        let rows = rows::selected(&["vip/request".to_owned()], true).unwrap();
        let check = |ours: &str, docker: &str, end: &str, outcome| {
            let console = format!(
                "ours vip/request: {ours}\nplain pair/request: 15000 1 1\n\
                 ipvs vip/request: 60000 1 1\ndocker vip/request: {docker}\n"
            );
            let report = Report::new(&rows, &console);
            let words: Vec<_> = report.text.split_whitespace().collect();
            assert!(words.join(" ").ends_with(end), "{}", report.text);
            assert_eq!((report.is_complete, report.is_met), outcome);
        };
        let (ours, docker) = ("30000 29900 30200", "90000 1 1");
        let all = "30000 1.0 % 15000 0.50x 60000 2.00x 90000 3.00x <= 32500 ok >= 2.3x ok";
        check(ours, docker, all, (true, true));
        check(ours, "60000 1 1", ">= 2.3x MISSED", (true, false));
        check("33000 1 1", docker, "MISSED >= 2.3x ok", (true, false));
        check(ours, "failed", "FAILED <= 32500 ok", (false, true));
        check("failed", docker, "vip/request FAILED", (false, true));
    }
}
