//! A service as text for people, in the form of Docker's `--pretty`.

use std::collections::BTreeMap;
use std::fmt::Display;

use jiff::Timestamp;
use swarm_api::container::spec::{ContainerSpec, Healthcheck, ReferenceFile};
use swarm_api::swarm::endpoint::PortConfig;
use swarm_api::swarm::service::{Service, UpdateStatus};
use swarm_api::swarm::service_spec::{ServiceMode, UpdateConfig};
use swarm_api::swarm::task_spec::{Limits, Placement, ResourceRequirements, TaskSpec};

use super::{cron, decisions};
use crate::format::append;
use crate::format::{human, time};
use crate::values::duration;

/// A service as a page of text. `networks` are names by id.
pub(super) fn show(
    service: &Service,
    networks: &BTreeMap<String, String>,
    now: Timestamp,
) -> String {
    let mut page = Page::default();
    let spec = &service.spec;
    let task = &spec.task_template;
    let spec_container = task.container_spec.clone().unwrap_or_default();
    page.line("ID:\t\t", &service.id);
    page.line("Name:\t\t", &spec.name);
    page.map("Labels:", "", &spec.labels, "=");
    mode(&mut page, &spec.mode);
    if let Some(status) = &service.cron_status {
        page.heading("Cron:");
        for (label, value) in cron::details(status, now) {
            page.line(label, value);
        }
    } else if let Some(status) = &service.update_status {
        update_status(&mut page, status, now);
    }
    if service.sleep_status.is_some() {
        page.line("Sleep:\t\t", service.sleep_state());
    }
    if !service.decisions.is_empty() {
        page.heading("Decisions:");
        page.heading(&decisions::lines(&service.decisions, now).join("\n"));
    }
    placement(&mut page, &task.placement.clone().unwrap_or_default());
    let configs = [
        ("UpdateConfig:", &spec.update_config, " Update order:      "),
        (
            "RollbackConfig:",
            &spec.rollback_config,
            " Rollback order:    ",
        ),
    ];
    for (heading, config, order) in configs {
        if let Some(config) = config {
            update_config(&mut page, heading, config, order);
        }
    }
    container(&mut page, &spec_container);
    log_driver(&mut page, task);
    if let Some(group) = &task.resources {
        resources(&mut page, group);
    }
    let name = |id: &String| networks.get(id).unwrap_or(id).clone() + " ";
    let attached = spec.attachments().iter();
    let attached: String = attached.map(|network| name(&network.target)).collect();
    page.nonempty("Networks: ", &attached);
    let endpoint = spec.endpoint_spec.as_ref();
    page.line(
        "Endpoint Mode:\t",
        endpoint.map_or("", |endpoint| &endpoint.mode),
    );
    ports(&mut page, &service.endpoint.ports);
    if let Some(check) = &spec_container.healthcheck {
        healthcheck(&mut page, check);
    }
    format!("{}\n\n", page.0)
}

/// Text whose lines each begin with a newline, so that a line's end can still be added to.
#[derive(Default)]
struct Page(String);

impl Page {
    fn line(&mut self, label: &str, value: impl Display) {
        append(&mut self.0, format_args!("\n{label}{value}"));
    }

    fn heading(&mut self, text: &str) {
        self.line(text, "");
    }

    fn nonempty(&mut self, label: &str, value: &str) {
        if !value.is_empty() {
            self.line(label, value);
        }
    }

    fn map(&mut self, heading: &str, indent: &str, map: &BTreeMap<String, String>, sign: &str) {
        if !map.is_empty() {
            self.heading(heading);
        }
        for (key, value) in map {
            let sign = if value.is_empty() { "" } else { sign };
            self.line(&format!("{indent} {key}{sign}"), value);
        }
    }
}

fn mode(page: &mut Page, mode: &ServiceMode) {
    if mode.global.is_some() {
        page.line("Service Mode:\t", "Global");
    } else if let Some(replicated) = mode.replicated {
        page.line("Service Mode:\t", "Replicated");
        if let Some(replicas) = replicated.replicas {
            page.line(" Replicas:\t", replicas);
        }
    } else {
        page.heading("Service Mode:");
    }
}

fn update_status(page: &mut Page, status: &UpdateStatus, now: Timestamp) {
    if status.state.is_empty() {
        return;
    }
    page.heading("UpdateStatus:");
    page.line(" State:\t\t", &status.state);
    if let Some(started) = &status.started_at {
        page.line(" Started:\t", format!("{} ago", time::age(started, now)));
    }
    if let Some(completed) = &status.completed_at
        && status.state == "completed"
    {
        let age = time::age(completed, now);
        page.line(" Completed:\t", format!("{age} ago"));
    }
    page.line(" Message:\t", &status.message);
}

fn placement(page: &mut Page, placement: &Placement) {
    page.heading("Placement:");
    if !placement.constraints.is_empty() {
        let constraints = placement.constraints.join(" ");
        page.line(" Constraints:\t", format!("[{constraints}]"));
    }
    let preferences = placement.preferences.iter();
    let preferences = preferences.map(|p| format!("spread={}", p.spread.spread_descriptor));
    let preferences: Vec<String> = preferences.collect();
    if !preferences.is_empty() {
        let preferences = preferences.join(" ");
        page.line(" Preferences:   ", format!("[{preferences}]"));
    }
    if placement.max_replicas > 0 {
        page.line(" Max Replicas Per Node:   ", placement.max_replicas);
    }
}

fn update_config(page: &mut Page, heading: &str, config: &UpdateConfig, order: &str) {
    page.heading(heading);
    page.line(" Parallelism:\t", config.parallelism);
    if config.delay > 0 {
        page.line(" Delay:\t\t", duration::format(config.delay));
    }
    page.line(" On failure:\t", &config.failure_action);
    if config.monitor > 0 {
        page.line(" Monitoring Period: ", duration::format(config.monitor));
    }
    page.line(" Max failure ratio: ", config.max_failure_ratio);
    page.line(order, &config.order);
}

fn container(page: &mut Page, container: &ContainerSpec) {
    page.heading("ContainerSpec:");
    page.line(" Image:\t\t", &container.image);
    for (label, words) in [
        (" Args:\t\t", &container.args),
        (" Env:\t\t", &container.env),
    ] {
        if !words.is_empty() {
            page.line(label, words.join(" ") + " ");
        }
    }
    page.nonempty(" Dir:\t\t", &container.dir);
    if let Some(init) = container.init {
        page.line(" Init:\t\t", init);
    }
    page.nonempty(" User: ", &container.user);
    let add = container.capability_add.join(", ");
    let drop = container.capability_drop.join(", ");
    if !add.is_empty() || !drop.is_empty() {
        page.heading("Capabilities:");
    }
    page.nonempty(" Add: ", &add);
    page.nonempty(" Drop: ", &drop);
    page.map("SysCtls:", "", &container.sysctls, ": ");
    if !container.ulimits.is_empty() {
        page.heading("Ulimits:");
    }
    let mut limits = container.ulimits.clone();
    limits.sort_by(|a, b| a.name.cmp(&b.name));
    for limit in limits {
        let (soft, hard) = (limit.soft, limit.hard);
        page.line(&format!(" {}: ", limit.name), format!("{soft}:{hard}"));
    }
    if !container.mounts.is_empty() {
        page.heading("Mounts:");
    }
    for mount in &container.mounts {
        page.line(" Target:\t", &mount.target);
        page.line("  Source:\t", &mount.source);
        page.line("  ReadOnly:\t", mount.read_only);
        page.line("  Type:\t\t", &mount.kind);
    }
    let configs = container.configs.iter();
    files(page, "Configs:", configs.map(|c| (&c.file, &c.config_name)));
    let secrets = container.secrets.iter();
    files(page, "Secrets:", secrets.map(|s| (&s.file, &s.secret_name)));
}

/// Configurations or secrets, each with its file and its name.
fn files<'a>(
    page: &mut Page,
    heading: &str,
    references: impl Iterator<Item = (&'a Option<ReferenceFile>, &'a String)>,
) {
    for (at, (file, name)) in references.enumerate() {
        if at == 0 {
            page.heading(heading);
        }
        page.line(" Target:\t", file.as_ref().map_or("", |file| &file.name));
        page.line("  Source:\t", name);
    }
}

fn log_driver(page: &mut Page, task: &TaskSpec) {
    let Some(driver) = &task.log_driver else {
        return;
    };
    page.heading("Log Driver:");
    page.nonempty(" Name:\t\t", &driver.name);
    page.map(" LogOpts:", " ", &driver.options, ":       ");
    page.heading("");
}

fn resources(page: &mut Page, resources: &ResourceRequirements) {
    page.heading("Resources:");
    let group = |page: &mut Page, heading: &str, group: Limits| {
        if group.nano_cpus > 0 || group.memory_bytes > 0 || group.pids > 0 {
            page.heading(heading);
        }
        if group.nano_cpus > 0 {
            #[expect(
                clippy::cast_precision_loss,
                reason = "a count of CPUs shown to people"
            )]
            page.line("  CPU:\t\t", group.nano_cpus as f64 / 1e9);
        }
        if group.memory_bytes > 0 {
            page.line("  Memory:\t", human::bytes(group.memory_bytes));
        }
        if group.pids > 0 {
            page.line("  PIDs:\t\t", group.pids);
        }
    };
    let reserved = resources.reservations.as_ref();
    let reserved = reserved.map(|reserved| Limits {
        nano_cpus: reserved.nano_cpus,
        memory_bytes: reserved.memory_bytes,
        pids: 0,
    });
    group(page, " Reservations:", reserved.unwrap_or_default());
    group(page, " Limits:", resources.limits.unwrap_or_default());
}

fn ports(page: &mut Page, ports: &[PortConfig]) {
    if ports.is_empty() {
        return;
    }
    page.heading("Ports:");
    for port in ports {
        page.line(" PublishedPort = ", port.published_port);
        page.line("  Protocol = ", &port.protocol);
        page.line("  TargetPort = ", port.target_port);
        page.line("  PublishMode = ", &port.publish_mode);
    }
    page.0.push(' ');
}

fn healthcheck(page: &mut Page, check: &Healthcheck) {
    page.heading(" Healthcheck:");
    page.line("  Interval = ", duration::format(check.interval));
    page.line("  Retries = ", check.retries);
    page.line("  StartPeriod =\t", duration::format(check.start_period));
    page.line("  Timeout =\t", duration::format(check.timeout));
    if check.test.is_empty() {
        return;
    }
    page.heading("  Tests:");
    for test in &check.test {
        page.line("\t Test = ", test);
    }
    page.0.push(' ');
}
