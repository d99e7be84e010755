//! Finds out whether this kernel takes the programs, whatever its version. Nothing is pinned or
//! attached.

use std::error::Error as _;

use aya::programs::ProgramError;
use swarm_abi::{Addr, config::Config};

use crate::error::DataPathError;
use crate::host::{feature_probe::Probe, requirements};
use crate::programs::loader;

/// Fails with what the host lacks. Takes as long as the verifier does.
pub fn try_programs(probe: &Probe) -> Result<(), DataPathError> {
    // The verifier skips the code that a configuration rules out, so this is that of a node.
    let node_addr = Addr::v4([192, 0, 2, 1]);
    let config = probe.configure(Config {
        host_netns_cookie: 1,
        node_addr,
        announced_addr: node_addr,
        tunnel_ifindex: u32::MAX,
        decap_veth_ifindex: u32::MAX - 1,
        decap_device_ifindex: u32::MAX - 2,
        random_ports: 1,
        ..Config::UNSET
    })?;
    let (running, missing) = (probe.kernel.clone(), requirements::missing());
    if !missing.is_empty() {
        return Err(DataPathError::MissingFeatures { running, missing });
    }
    loader::try_load(&config).map_err(|error| DataPathError::ProgramsRefused {
        running,
        reason: reason(&error),
    })
}

/// The error in one line. The verifier's log has thousands, and ends with statistics.
fn reason(error: &DataPathError) -> String {
    const STATISTICS: [&str; 3] = ["processed ", "stack depth ", "verification time "];
    let DataPathError::Program {
        program,
        source: ProgramError::LoadError {
            io_error,
            verifier_log,
        },
        ..
    } = error
    else {
        let causes = std::iter::successors(error.source(), |it| (*it).source());
        let errno = causes.last().map_or_default(|it| format!(": {it}"));
        let text: String = error.to_string().lines().take(1).collect();
        return format!("{}{errno}", text.trim_end_matches(&errno));
    };
    let log = verifier_log.to_string();
    let last = log
        .trim()
        .lines()
        .rfind(|line| !STATISTICS.iter().any(|it| line.starts_with(it)));
    format!("{program}: {}", last.unwrap_or(&io_error.to_string()))
}
