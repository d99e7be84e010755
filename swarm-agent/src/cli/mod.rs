//! The agent's command line: its subcommands, and the commands that an operator runs beside it.

pub(crate) mod admin;
pub(crate) mod check;
pub(crate) mod datapath;
pub(crate) mod from_container;
pub(crate) mod output;

use std::path::PathBuf;

use clap::{CommandFactory as _, Parser, Subcommand, ValueEnum};
use swarm_abi::verdict::Program;

use crate::config::read;

/// The agent of a host: runs its containers, programs its data plane, serves the Docker Engine API.
#[derive(Debug, Parser)]
#[command(name = "swarm-agent", version, about)]
pub(crate) struct Cli {
    /// What to do; without one, run the agent.
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

/// The command line with the agent's options. Subcommands take these too, but do not list them.
pub(crate) fn with_options() -> clap::Command {
    let flags = read::flags();
    let hidden = flags.iter().map(|flag| flag.clone().hide(true));
    let line = Cli::command().mut_subcommands(|command| command.args(hidden.clone()));
    line.args(flags)
}

/// Everything but running the agent.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Inspect the pinned eBPF data plane of this host
    #[command(subcommand)]
    Datapath(DatapathCommand),
    /// Check /etc/default/swarm-agent and whether this host can be a node, and print what to fix
    Check,
    /// Exit with 0 if this node can serve the routing mesh, for keepalived and load balancers
    CheckMesh,
    /// Stop this node's tasks and its manager in order, as before a reboot; the next agent starts
    /// the node again
    Shutdown,
    /// Keeps the API socket open while no agent runs, started by the agent
    #[command(hide = true)]
    KeepSocket,
    /// Replies to the tasks' DNS queries while no agent runs, started by the agent
    #[command(hide = true, alias = "stand-in")]
    DnsStandby,
    /// Freezes containers for a standby copy, started by the agent
    #[command(hide = true)]
    Freeze,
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
    /// Compare the eBPF maps with the desired state, and repair and count the differences
    Verify(Output),
    /// Rotate the WireGuard keys of encrypted networks on all nodes
    RenewKeys,
    /// Print the packet counters by program and verdict, by drop reason and by service
    Counters,
    /// Print for each reason how many packets were dropped, the last one, and what to do about it
    Drops(Output),
    /// Print the contents of the maps
    Show,
    /// Print the connections in this node's conntrack tables: client, destination and backend
    Flows {
        /// Only those to this service
        #[arg(long, value_name = "NAME")]
        service: Option<String>,
        /// Continue with new connections and changes of state, until interrupted
        #[arg(long)]
        follow: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Print each service's traffic through this node every second, until interrupted
    Top {
        /// Exit after this many seconds
        #[arg(long, value_name = "SECONDS")]
        readings: Option<u32>,
        /// Also print each task's traffic
        #[arg(long)]
        tasks: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Print every packet that is dropped, with the reason, until interrupted
    Watch,
    /// Print what each program does with packets, until interrupted
    Trace {
        #[command(flatten)]
        filter: PacketFilter,
        /// Also print the reasons for each program's decision
        #[arg(long)]
        explain: bool,
    },
    /// Write the packets before and after each program as pcapng, until interrupted
    Capture(CaptureFlags),
    /// Print this kernel's features, and the fallback for each missing one
    Probe,
}

/// How a report is printed.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Output {
    /// Print a table, or one JSON object a line
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    pub(crate) format: Format,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Format {
    Table,
    Json,
}

/// Selects the packets of a trace or capture.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct PacketFilter {
    /// Only packets of this service, task, container or address, and their replies
    #[arg(long, value_name = "NAME|IP")]
    pub(crate) from: Option<String>,
    /// Only packets to this one, and their replies
    #[arg(long, value_name = "NAME|IP")]
    pub(crate) to: Option<String>,
    /// Only packets with an address in the subnet of this network
    #[arg(long, value_name = "NAME")]
    pub(crate) network: Option<String>,
    /// Only in this program; may be repeated
    #[arg(long = "program", value_name = "NAME", value_parser = program)]
    pub(crate) programs: Vec<Program>,
}

/// The flags of a capture.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CaptureFlags {
    #[command(flatten)]
    pub(crate) filter: PacketFilter,
    /// Only packets from or to this port
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,
    /// Bytes to keep of each packet; 0 for all
    #[arg(long, value_name = "BYTES", default_value_t = swarm_api::traffic::capture::DEFAULT_LENGTH)]
    pub(crate) length: u32,
    /// To this file, and not to standard output
    #[arg(long, value_name = "FILE")]
    pub(crate) write: Option<PathBuf>,
}

fn program(name: &str) -> Result<Program, String> {
    let mut all = Program::ALL.iter().copied();
    let names: Vec<_> = all.clone().map(Program::text).collect();
    all.find(|program| program.text() == name)
        .ok_or_else(|| format!("the programs are {}", names.join(", ")))
}
