//! `swarm-agent datapath drops`: a paragraph for each reason why packets were dropped.

use swarm_core::agent_call::DropReport;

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
