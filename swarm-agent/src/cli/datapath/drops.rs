//! `swarm-agent datapath drops`: a paragraph for each reason why packets were dropped.

use swarm_model::agent_call::DropReport;

use crate::{
    cli::{Format, output::put_rows},
    config::Options,
    inspect::Inspector,
};

pub(super) fn run(options: &Options, format: Format) -> anyhow::Result<()> {
    put_rows(format, &Inspector::open(options)?.drops()?, text)
}

fn text(rows: &[DropReport]) -> String {
    if rows.is_empty() {
        return "this node has dropped no packets\n".to_owned();
    }
    let paragraph = |row: &DropReport| {
        let (packets, last) = (row.packets, row.last_packet());
        format!(
            "{packets} packets: {}\n  last: {last}\n  {}\n",
            row.description, row.advice
        )
    };
    rows.iter().map(paragraph).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_a_paragraph_with_its_last_packet_and_advice() {
        let row = DropReport {
            packets: 7,
            description: "no route".to_owned(),
            advice: "Add one.".to_owned(),
            ..DropReport::default()
        };
        let paragraph = format!(
            "7 packets: no route\n  last: {}\n  Add one.\n",
            row.last_packet()
        );
        assert_eq!(text(&[row.clone(), row]), paragraph.repeat(2));
    }
}
