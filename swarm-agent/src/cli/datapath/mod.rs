//! `swarm-agent datapath ...`: prints what [`crate::inspect`] reads from the pinned maps, and what
//! the programs report about live packets. Only `verify`, `renew-keys` and `trace --explain` need
//! a running agent.

mod capture;
mod drops;
mod flows;
mod interrupt;
mod maps;
mod top;
mod trace;

use anyhow::Context as _;
use swarm_agent_datapath::{Drops, probe};

use self::interrupt::Interrupt;
use super::{DatapathCommand, Format, admin::request, output::put};
use crate::{config::Options, engine::admin, inspect::NO_MAPS};

/// Runs the command and prints its result.
pub(crate) fn run(command: DatapathCommand, options: &Options) -> anyhow::Result<()> {
    match command {
        DatapathCommand::Probe => {
            let found = probe(&options.bpffs).with_hook(options.ingress_hook);
            put(format_args!("{found}\n"))
        }
        DatapathCommand::Counters => maps::counters(options),
        DatapathCommand::Show => maps::show(options),
        DatapathCommand::Drops(output) => drops::run(options, output.format),
        DatapathCommand::Flows {
            service,
            follow,
            output,
        } => flows::run(options, service.as_deref(), follow, output.format),
        DatapathCommand::Top {
            readings,
            tasks,
            output,
        } => top::run(options, readings, tasks, output.format),
        DatapathCommand::Trace { filter, explain } => trace::run(options, &filter, explain),
        DatapathCommand::Capture(flags) => capture::run(options, &flags),
        DatapathCommand::Verify(output) => match output.format {
            Format::Table => request(options, admin::VERIFY),
            Format::Json => request(options, admin::VERIFY_JSON),
        },
        DatapathCommand::RenewKeys => request(options, admin::RENEW_KEYS),
        DatapathCommand::Watch => watch(options),
    }
}

/// Prints dropped packets until interrupted.
fn watch(options: &Options) -> anyhow::Result<()> {
    let drops = Drops::watch(&options.bpffs).context(NO_MAPS)?;
    let interrupt = Interrupt::catch()?;
    put("dropped packets:\n")?;
    interrupt.follow(drops, |packet| put(format_args!("{packet}\n")))
}
