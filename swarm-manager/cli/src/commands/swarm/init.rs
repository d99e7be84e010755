//! `swarm init`.

use swarm_api::swarm::cluster::{ClusterSpec, InitRequest};

use super::{address_flags, availability, merge_spec, spec_flags, token, unlock};
use crate::BINARY;
use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

pub(super) fn flags() -> Vec<Flag> {
    let mut flags = address_flags();
    flags.extend([
        flag(
            "data-path-port",
            Kind::Uint32,
            "Port number to use for data path traffic (1024 - 49151). If no value is set or is set to 0, the default port (4789) is used.",
        ),
        flag("force-new-cluster", Kind::Bool, "Force create a new cluster from current state"),
        flag(
            "autolock",
            Kind::Bool,
            "Enable manager autolocking (requiring an unlock key to start a stopped manager)",
        ),
        flag("default-addr-pool", Kind::Cidr, "default address pool in CIDR format").default("[]"),
        flag("default-addr-pool-mask-length", Kind::Uint32, "default address pool subnet mask length")
            .default("24"),
    ]);
    flags.extend(spec_flags());
    flags
}

/// Managers that are only cut off cannot be asked, and may still have a quorum.
const OTHER_MANAGERS: &str = "WARNING: the other managers must be stopped. If they are only cut off, \
    they go on as a second swarm; `swarm join` on each of them ends that.";

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let request = request(matches)?;
    if request.force_new_cluster {
        app.warn(OTHER_MANAGERS)?;
    }
    let response = app.client.post("/swarm/init", &[], &request).await;
    let node: String = response.map_err(with_hint)?;
    app.say(format_args!(
        "Swarm initialized: current node ({node}) is now a manager.\n"
    ))?;
    token::print_join_command(app, &node, true, false).await?;
    app.say(format_args!(
        "To add a manager to this swarm, run '{BINARY} swarm join-token manager' \
         and follow the instructions."
    ))?;
    if matches.on("autolock") {
        let key = unlock::fetch_key(app).await?;
        unlock::print_key(app, &key)?;
    }
    Ok(())
}

fn request(matches: &Matches) -> Result<InitRequest, CliError> {
    let mut spec = ClusterSpec::default();
    merge_spec(&mut spec, matches);
    let pools = matches.list("default-addr-pool").iter();
    let port = matches.uint("data-path-port").unwrap_or_default();
    let length = matches.uint("default-addr-pool-mask-length").unwrap_or(24);
    Ok(InitRequest {
        listen_addr: matches.text("listen-addr").to_owned(),
        advertise_addr: matches.text("advertise-addr").to_owned(),
        data_path_addr: matches.text("data-path-addr").to_owned(),
        data_path_port: narrow("data path port", port)?,
        force_new_cluster: matches.on("force-new-cluster"),
        spec,
        auto_lock_managers: matches.on("autolock"),
        availability: availability(matches)?,
        default_addr_pool: pools
            .flat_map(|list| list.split(',').map(str::to_owned))
            .collect(),
        subnet_size: narrow("subnet size", length)?,
    })
}

/// A number in the type of its field.
fn narrow<T: TryFrom<u64>>(what: &str, number: u64) -> Result<T, CliError> {
    let out_of_range = |_| CliError::refused(format!("{what} is out of range: {number}"));
    T::try_from(number).map_err(out_of_range)
}

/// When the server cannot choose an address, says which flag names one.
pub(in crate::commands) fn with_hint(error: CliError) -> CliError {
    let text = error.to_string();
    let unsure = text.contains("could not choose an IP address to advertise")
        || text.contains("could not find the system's IP address");
    if unsure {
        CliError::Noted {
            source: Box::new(error),
            note: " - specify one with --advertise-addr",
        }
    } else {
        error
    }
}
