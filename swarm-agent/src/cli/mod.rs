//! The agent's command line: its subcommands, and the commands that an operator runs beside it.

pub(crate) mod check;
pub(crate) mod datapath;
pub(crate) mod from_container;

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use swarm_common::verdict::Program;

use crate::config::Options;

/// The agent of a host: runs its containers, programs its data plane, serves the Docker Engine API.
#[derive(Debug, Parser)]
#[command(name = "swarm-agent", version, about)]
pub(crate) struct Cli {
    /// What to do; without one, run the agent.
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
    #[command(flatten)]
    pub(crate) options: Options,
}

/// Everything but running the agent.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Look into the pinned eBPF data plane of this host
    #[command(subcommand)]
    Datapath(DatapathCommand),
    /// Check whether this host is fit to be a node, and say what to do where it is not
    Check,
    /// Stop this node's tasks and its manager in order, as before a reboot; the next agent starts the node again
    Shutdown,
    /// Keeps the API socket open while no agent runs, started by the agent
    #[command(hide = true)]
    KeepSocket,
    /// Answers the tasks' DNS queries while no agent runs, started by the agent
    #[command(hide = true, alias = "stand-in")]
    DnsStandby,
    /// Runs the agent on the host of this container: the entry point of the agent's image
    #[command(hide = true)]
    FromContainer,
    /// Container log writer, started by containerd
    #[command(hide = true)]
    LogShim {
        /// What containerd passes on.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

/// Commands about the data plane.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum DatapathCommand {
    /// Compare the kernel's maps with what they should hold, repair differences, count them
    Verify,
    /// Have all nodes change to new keys for encrypted networks
    RenewKeys,
    /// Print what crossed each program, drops with their reasons and per-service counters
    Counters,
    /// Print for each reason how many packets were dropped, the last one, and what to do about it
    Drops,
    /// Print what the maps hold
    Show,
    /// Print the connections that pass this node: who speaks to what, and who answers
    Flows {
        /// Only those to this service
        #[arg(long, value_name = "NAME")]
        service: Option<String>,
        /// Go on with connections that begin or change, until interrupted
        #[arg(long)]
        follow: bool,
    },
    /// Print every second what the services of this node get, until interrupted
    Top {
        /// End after so many seconds
        #[arg(long, value_name = "SECONDS")]
        readings: Option<u32>,
        /// Also what each task gets
        #[arg(long)]
        tasks: bool,
    },
    /// Print every packet that is dropped, with the reason, until interrupted
    Watch,
    /// Print what each program does with packets, until interrupted
    Trace {
        #[command(flatten)]
        between: Between,
        /// Also print why a program has decided so
        #[arg(long)]
        explain: bool,
    },
    /// Write the packets that each program sees, as they come and as they go on, as pcapng until interrupted
    Capture {
        #[command(flatten)]
        between: Between,
        /// To this file, and not to standard output
        #[arg(long, value_name = "FILE")]
        write: Option<PathBuf>,
    },
    /// Print what this kernel offers and what is used instead where it lacks something
    Probe,
}

/// Which packets are meant.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Between {
    /// Only packets of this service, task or address, and their answers
    #[arg(long, value_name = "NAME|IP")]
    pub(crate) from: Option<String>,
    /// Only packets to this one, and their answers
    #[arg(long, value_name = "NAME|IP")]
    pub(crate) to: Option<String>,
    /// Only packets with an address in the subnet of this network
    #[arg(long, value_name = "NAME")]
    pub(crate) network: Option<String>,
    /// Only in this program; may be repeated
    #[arg(long = "program", value_name = "NAME", value_parser = program)]
    pub(crate) programs: Vec<Program>,
}

fn program(name: &str) -> Result<Program, String> {
    let mut all = Program::ALL.iter().copied();
    let names: Vec<_> = all.clone().map(Program::text).collect();
    all.find(|program| program.text() == name)
        .ok_or_else(|| format!("the programs are {}", names.join(", ")))
}
