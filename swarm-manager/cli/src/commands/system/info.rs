//! `info`: this host and its swarm.

use std::fmt::Display;

use serde_json::{Value, json};
use swarm_api::swarm::cluster::{ClusterInfo, ClusterSpec};
use swarm_api::system::facts::SwarmInfo;
use swarm_api::system::info::Info;

use crate::app::App;
use crate::client::decode;
use crate::commands::{Arguments, Command, Matches, handler, inspect_format, leaf};
use crate::error::{CliError, Outcome};
use crate::format::append;
use crate::format::human;
use crate::format::template::{Mode, Template};

pub(crate) const INFO: Command = leaf(
    "info",
    "Display system-wide information",
    "[OPTIONS]",
    Arguments::None,
    (|| vec![inspect_format()], handler!(run)),
);

async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let response = app.client.get_text("/info", &[]).await;
    let version = env!("CARGO_PKG_VERSION");
    let format = match matches.text("format") {
        "json" => "{{json .}}",
        other => other,
    };
    if !format.is_empty() {
        let template = Template::parse(format).map_err(CliError::TemplateSyntax)?;
        let mut info: Value = decode("GET /info", &response?)?;
        info["ClientInfo"] = json!({"Version": version, "Debug": false});
        return app.put(&(template.execute(&info, Mode::Rows)? + "\n"));
    }
    app.put(&format!(
        "Client:\n Version:    {version}\n Debug Mode: false\n\nServer:\n"
    ))?;
    let info: Info = match response {
        Ok(text) => decode("GET /info", &text)?,
        Err(error @ CliError::Daemon { .. }) => {
            app.warn(format_args!("ERROR: {error}"))?;
            return Err(CliError::refused("errors pretty printing info"));
        }
        Err(error) => return Err(error),
    };
    app.say(show(&info))?;
    for warning in info.warnings.iter().flatten() {
        app.warn(warning)?;
    }
    Ok(())
}

fn show(info: &Info) -> String {
    let mut page = Page::default();
    engine(&mut page, info);
    page.line(" Swarm:", &info.swarm.local_node_state);
    swarm(&mut page, &info.swarm);
    runtimes(&mut page, info);
    host(&mut page, info);
    registries(&mut page, info);
    page.line(" Live Restore Enabled:", info.live_restore_enabled);
    page.0
}

/// The text being written.
#[derive(Default)]
struct Page(String);

impl Page {
    fn line(&mut self, label: &str, value: impl Display) {
        append(&mut self.0, format_args!("{label} {value}\n"));
    }

    fn heading(&mut self, text: &str) {
        append(&mut self.0, format_args!("{text}\n"));
    }

    fn nonempty(&mut self, label: &str, value: &str) {
        if !value.is_empty() {
            self.line(label, value);
        }
    }

    /// The names of a kind of drivers.
    fn names(&mut self, label: &str, names: Option<&[String]>) {
        self.line(label, names.unwrap_or_default().join(" "));
    }

    fn items(&mut self, heading: &str, indent: &str, items: &[impl Display]) {
        if !items.is_empty() {
            self.heading(heading);
        }
        for item in items {
            append(&mut self.0, format_args!("{indent}{item}\n"));
        }
    }
}

fn engine(page: &mut Page, info: &Info) {
    page.line(" Containers:", info.containers);
    page.line("  Running:", info.containers_running);
    page.line("  Paused:", info.containers_paused);
    page.line("  Stopped:", info.containers_stopped);
    page.line(" Images:", info.images);
    page.nonempty(" Server Version:", &info.server_version);
    page.nonempty(" Storage Driver:", &info.driver);
    for (name, value) in info.driver_status.iter().flatten() {
        page.line(&format!("  {name}:"), value);
    }
    page.nonempty(" Logging Driver:", &info.logging_driver);
    page.nonempty(" Cgroup Driver:", &info.cgroup_driver);
    page.nonempty(" Cgroup Version:", &info.cgroup_version);
    page.heading(" Plugins:");
    page.names("  Volume:", info.plugins.volume.as_deref());
    page.names("  Network:", info.plugins.network.as_deref());
    if info.plugins.authorization.is_some() {
        page.names("  Authorization:", info.plugins.authorization.as_deref());
    }
    page.names("  Log:", info.plugins.log.as_deref());
    page.items(" CDI spec directories:", "  ", &info.cdi_spec_dirs);
}

fn swarm(page: &mut Page, swarm: &SwarmInfo) {
    let state = swarm.local_node_state.as_str();
    if matches!(state, "" | "inactive" | "locked") {
        return;
    }
    page.line("  NodeID:", &swarm.node_id);
    page.nonempty("  Error:", &swarm.error);
    page.line("  Is Manager:", swarm.control_available);
    let healthy = swarm.error.is_empty() && state != "error";
    if let Some(info) = &swarm.cluster
        && swarm.control_available
        && healthy
    {
        cluster(page, swarm, info);
    }
    page.line("  Node Address:", &swarm.node_addr);
    let managers = swarm.remote_managers.iter().flatten();
    let mut managers: Vec<&str> = managers.map(|manager| manager.addr.as_str()).collect();
    managers.sort_unstable();
    page.items("  Manager Addresses:", "   ", &managers);
}

fn cluster(page: &mut Page, swarm: &SwarmInfo, cluster: &ClusterInfo) {
    page.line("  ClusterID:", &cluster.id);
    page.line("  Managers:", swarm.managers);
    page.line("  Nodes:", swarm.nodes);
    if let Some(pools) = &cluster.default_addr_pool {
        page.line("  Default Address Pool:", pools.join("  ") + "  ");
        page.line("  SubnetSize:", cluster.subnet_size);
    }
    if cluster.data_path_port > 0 {
        page.line("  Data Path Port:", cluster.data_path_port);
    }
    settings(page, &cluster.spec);
    let locked = cluster.spec.encryption_config.auto_lock_managers;
    page.line("  Autolock Managers:", locked);
    let rotates = cluster.root_rotation_in_progress;
    page.line("  Root Rotation In Progress:", rotates);
}

fn settings(page: &mut Page, spec: &ClusterSpec) {
    page.heading("  Orchestration:");
    let limit = spec.orchestration.task_history_retention_limit;
    let limit = limit.unwrap_or_default();
    page.line("   Task History Retention Limit:", limit);
    page.heading("  Raft:");
    page.line("   Snapshot Interval:", spec.raft.snapshot_interval);
    if let Some(kept) = spec.raft.keep_old_snapshots {
        page.line("   Number of Old Snapshots to Retain:", kept);
    }
    page.line("   Heartbeat Tick:", spec.raft.heartbeat_tick);
    page.line("   Election Tick:", spec.raft.election_tick);
    page.heading("  Dispatcher:");
    let heartbeat = human::duration(spec.dispatcher.heartbeat_period);
    page.line("   Heartbeat Period:", heartbeat);
    page.heading("  CA Configuration:");
    let config = &spec.ca_config;
    let expiry = human::duration(config.node_cert_expiry);
    page.line("   Expiry Duration:", expiry);
    page.line("   Force Rotate:", config.force_rotate);
    let signing = config.signing_ca_cert.trim();
    if !signing.is_empty() {
        page.heading(&format!("   Signing CA Certificate: \n{signing}\n"));
    }
    let external = config.external_cas.iter();
    let external = external.map(|authority| format!("{}: {}", authority.protocol, authority.url));
    let external: Vec<String> = external.collect();
    page.items("   External CAs:", "     ", &external);
}

fn runtimes(page: &mut Page, info: &Info) {
    let names: Vec<&str> = info.runtimes.keys().map(String::as_str).collect();
    if !names.is_empty() {
        page.line(" Runtimes:", names.join(" "));
        page.line(" Default Runtime:", &info.default_runtime);
    }
    page.line(" Init Binary:", &info.init_binary);
    page.line(" containerd version:", &info.containerd_commit.id);
    page.line(" runc version:", &info.runc_commit.id);
    page.line(" init version:", &info.init_commit.id);
    if !info.security_options.is_empty() {
        page.heading(" Security Options:");
    }
    for option in &info.security_options {
        let find = |key: &str| {
            let mut pairs = option.split(',').filter_map(|pair| pair.split_once('='));
            pairs.find_map(|(name, value)| (name == key).then_some(value))
        };
        page.heading(&format!("  {}", find("name").unwrap_or(option)));
        if let Some(profile) = find("profile") {
            page.line("   Profile:", profile);
        }
    }
}

fn host(page: &mut Page, info: &Info) {
    page.nonempty(" Kernel Version:", &info.kernel_version);
    page.nonempty(" Operating System:", &info.operating_system);
    page.nonempty(" OSType:", &info.os_type);
    page.nonempty(" Architecture:", &info.architecture);
    page.line(" CPUs:", info.n_cpu);
    page.line(" Total Memory:", human::bytes(info.mem_total));
    page.nonempty(" Name:", &info.name);
    page.nonempty(" ID:", &info.id);
    page.line(" Docker Root Dir:", &info.docker_root_dir);
    page.line(" Debug Mode:", info.debug);
    if info.debug {
        page.line("  File Descriptors:", info.n_fd);
        page.line("  Goroutines:", info.n_goroutines);
        page.line("  System Time:", &info.system_time);
        page.line("  EventsListeners:", info.n_events_listener);
    }
    page.nonempty(" HTTP Proxy:", &info.http_proxy);
    page.nonempty(" HTTPS Proxy:", &info.https_proxy);
    page.nonempty(" No Proxy:", &info.no_proxy);
    page.items(" Labels:", "  ", &info.labels);
    page.line(" Experimental:", info.experimental_build);
}

fn registries(page: &mut Page, info: &Info) {
    let config = &info.registry_config;
    let insecure = config.index_configs.values().filter(|index| !index.secure);
    let insecure = insecure.map(|index| &index.name);
    let shown: Vec<&String> = insecure.chain(&config.insecure_registry_cidrs).collect();
    page.items(" Insecure Registries:", "  ", &shown);
    let mirrors = config.mirrors.as_deref().unwrap_or_default();
    page.items(" Registry Mirrors:", "  ", mirrors);
}
