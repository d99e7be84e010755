//! The rows of `check` about the options of the systemd unit's next agent.

use std::{fs, io, net::TcpListener};

use clap::ArgMatches;
use swarm_agent_core::{
    environment_file::{self, EnvironmentFile},
    host_check::{Finding, Verdict},
};
use swarm_model::logs::driver::plugin;

use crate::{
    api_socket::group_id,
    cluster::manager_process::ManagerCommand,
    config::{Options, build, read},
    state::StateDir,
};

/// The `EnvironmentFile` of the unit.
const FILE: &str = "/etc/default/swarm-agent";

/// Reads the options from `flags`, the unit's file and the environment, in that order.
pub(super) fn of_unit(flags: &ArgMatches) -> anyhow::Result<(Options, Vec<Finding>)> {
    let file = match fs::read(FILE) {
        Ok(bytes) => environment_file::parse(&bytes).map_err(|error| error.to_string()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(EnvironmentFile::default()),
        Err(error) => Err(error.to_string()),
    };
    let of_file = |text: &String| format!("{FILE}: {text}");
    let mut errors = Vec::from_iter(file.as_ref().err().map(of_file));
    let (file, mut variables) = (file.unwrap_or_default(), read::environment());
    let mut warnings: Vec<_> = file.warnings.iter().map(of_file).collect();
    variables.extend(file.variables);
    let reading = read::read(flags, &variables)?;
    let as_written = |text: String| reading.as_written(&text);
    errors.extend(failures(&reading.options).into_iter().map(as_written));
    warnings.extend(doubts(&reading.options).into_iter().map(as_written));
    errors.extend([reading.conflicts(), reading.errors].concat());
    warnings.extend(reading.warnings);
    let mut rows: Vec<_> = errors.into_iter().map(row(Verdict::Failure)).collect();
    rows.extend(warnings.into_iter().map(row(Verdict::Warning)));
    if rows.is_empty() {
        rows.push(row(Verdict::Ok)("valid".to_owned()));
    }
    Ok((reading.options, rows))
}

fn row(verdict: Verdict) -> impl Fn(String) -> Finding {
    move |found| Finding {
        subject: "options",
        verdict,
        found,
        advice: String::new(),
    }
}

/// The users, groups and addresses that this host lacks.
fn failures(options: &Options) -> Vec<String> {
    let group = options.api_group.iter().filter(|it| group_id(it).is_none());
    let mut found: Vec<_> = group
        .map(|it| format!("--api-group: group {it:?} does not exist"))
        .collect();
    let manager = ManagerCommand::new(options, &StateDir::at(&options.state_dir));
    found.extend(manager.err().map(|error| error.to_string()));
    if let Some(hook) = &options.ingress_address_hook
        && let Err(errno) = nix::unistd::access(hook, nix::unistd::AccessFlags::X_OK)
    {
        found.push(format!(
            "--ingress-address-hook: cannot run {}: {}",
            hook.display(),
            errno.desc()
        ));
    }
    for (flag, address) in [
        ("--metrics-addr", options.metrics_addr),
        ("--tls-addr", options.tls_addr),
    ] {
        let Some(mut address) = address else { continue };
        // The running agent may have the port itself.
        address.set_port(0);
        if let Err(error) = TcpListener::bind(address) {
            found.push(format!(
                "{flag}: cannot listen on {}: {error}",
                address.ip()
            ));
        }
    }
    found
}

/// The values with which the agent starts, but a feature may fail.
fn doubts(options: &Options) -> Vec<String> {
    let files = [
        (
            "--buildkitd-path",
            Some(build::daemon_config(options).binary),
        ),
        ("--init-path", options.init_path.clone()),
        ("--manager-binary", options.manager_binary.clone()),
        ("--resolv-conf", Some(options.resolv_conf.clone())),
    ];
    let missing = files.into_iter().filter_map(|(flag, path)| {
        let path = path.filter(|it| it.is_absolute() && !it.exists())?;
        Some(format!("{flag}: {} does not exist", path.display()))
    });
    let mut found: Vec<_> = missing.collect();
    if let Some(name) = options.containers.logs.driver().as_ref().and_then(plugin) {
        found.push(format!(
            "--log-driver: {name} is not built in, so new containers need a plugin of that name"
        ));
    }
    if (options.insecure_registries.iter()).any(|it| it.to_string().contains(' ')) {
        found.push("--insecure-registry: separate the registries by commas".to_owned());
    }
    found
}
