//! `swarm-agent datapath flows`: the connections in this node's conntrack tables.

use anyhow::bail;
use swarm_api::traffic::{Changes, Connection};

use super::interrupt::Interrupt;
use crate::{
    cli::{Format, output::put_rows},
    config::Options,
    inspect::Inspector,
};

/// Prints the connections. `follow`: then new ones and changes of state, until interrupted.
pub(super) fn run(
    options: &Options,
    service: Option<&str>,
    follow: bool,
    format: Format,
) -> anyhow::Result<()> {
    if let Some(name) = service
        && !Inspector::open(options)?.knows_service(name)?
    {
        bail!(
            "no service {name} is known to this node; it knows those of its tasks' networks, and those with published ports"
        );
    }
    let interrupt = Interrupt::catch()?;
    let mut header = line(
        ["PROTOCOL", "CLIENT", "ASKS FOR", "SERVED BY", "STATE"],
        "IDLE",
    );
    let mut changes = Changes::default();
    loop {
        let mut rows = Inspector::open(options)?.flows(service, usize::MAX)?.rows;
        changes.retain(&mut rows, |row| ("", row));
        put_rows(format, &rows, |rows| {
            std::mem::take(&mut header) + &lines(rows)
        })?;
        if !follow || interrupt.within_a_second()? {
            return Ok(());
        }
    }
}

fn lines(rows: &[Connection]) -> String {
    let lines = rows.iter().map(|row| {
        let cells = [
            &row.protocol,
            &row.client,
            &row.destination,
            &row.backend,
            row.state.name(),
        ];
        let policy = row
            .policy
            .as_ref()
            .map(|verdict| format!("{:9}{verdict}\n", ""));
        line(cells, &format!("{} s", row.idle)) + &policy.unwrap_or_default()
    });
    lines.collect()
}

fn line([protocol, client, destination, backend, state]: [&str; 5], idle: &str) -> String {
    format!("{protocol:<8} {client:<34} {destination:<34} {backend:<34} {state:<8} {idle:>7}\n")
}
