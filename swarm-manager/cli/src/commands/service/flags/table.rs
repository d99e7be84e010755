//! Every flag of `service create` and `service update`. A row has the flags with their help texts,
//! and says where their values go; see `row` for the forms. Both commands, their help texts and
//! their checks follow from this table alone.

use swarm_api::swarm::service_spec::ServiceSpec;
use swarm_model::types::FileKind;

use super::row::{Given, Row, both, field, list, map, option};
use super::spec_fields::{
    container, dns, endpoint, limits, placement, reservations, resources, restart, rollbacks,
    updates,
};
use super::{edits, health};
use crate::commands::plan;
use crate::commands::service::{DETACH, QUIET};
use crate::commands::wait::PROGRESS_DEADLINE;
use crate::error::Outcome;
use crate::flags::{Flag, Kind, flag};

const ANY: Kind = Kind::List;
const SECRET: Kind = Kind::File(FileKind::Secret);
const CONFIG: Kind = Kind::File(FileKind::Config);
/// Why flags are refused.
const WINDOWS: &str = "it concerns Windows nodes alone, and the nodes of this swarm run Linux";
const ISOLATION: Flag = flag("isolation", Kind::Text, "")
    .default("default")
    .refused(WINDOWS);

#[rustfmt::skip] // one flag per line
#[expect(clippy::too_many_lines, reason = "a table")]
fn rows() -> Vec<Row> {
    vec![
        field(flag("args", Kind::Words, "Service command args"), |s| &mut container(s).args).update_only(),
        both([
            flag("cap-add", ANY, "Add Linux capabilities"),
            flag("cap-drop", ANY, "Drop Linux capabilities"),
        ], edits::capabilities),
        Row::new([
            flag("config", CONFIG, "Specify configurations to expose to the service"),
        ], [
            flag("config-add", CONFIG, "Add or update a config file on a service"),
            flag("config-rm", ANY, "Remove a configuration file"),
        ], edits::configs),
        list([
            flag("constraint", ANY, "Placement constraints"),
            flag("constraint-add", ANY, "Add or update a placement constraint"),
            flag("constraint-rm", ANY, "Remove a constraint"),
        ], |s| &mut placement(s).constraints, edits::set),
        map([
            flag("container-label", Kind::Label, "Container labels"),
            flag("container-label-add", Kind::Label, "Add or update a container label"),
            flag("container-label-rm", ANY, "Remove a container label by its key"),
        ], |s| &mut container(s).labels),
        option(flag("credential-spec", Kind::Text, "Credential spec for managed service account (Windows only)").refused(WINDOWS)),
        option(DETACH),
        list([
            flag("dns", Kind::Ip, "Set custom DNS servers"),
            flag("dns-add", Kind::Ip, "Add or update a custom DNS server"),
            flag("dns-rm", ANY, "Remove a custom DNS server"),
        ], |s| &mut dns(s).nameservers, edits::set),
        list([
            flag("dns-option", ANY, "Set DNS options"),
            flag("dns-option-add", ANY, "Add or update a DNS option"),
            flag("dns-option-rm", ANY, "Remove a DNS option"),
        ], |s| &mut dns(s).options, edits::set),
        list([
            flag("dns-search", Kind::Domain, "Set custom DNS search domains"),
            flag("dns-search-add", Kind::Domain, "Add or update a custom DNS search domain"),
            flag("dns-search-rm", ANY, "Remove a DNS search domain"),
        ], |s| &mut dns(s).search, edits::set),
        option(flag("dry-run", Kind::Bool, "Show task placement and scheduling errors without creating the service")).create_only(),
        option(plan::DRY_RUN).update_only(),
        field(flag("endpoint-mode", Kind::Lower, "Endpoint mode (vip or dnsrr)").default("vip"), |s| &mut endpoint(s).mode),
        field(flag("entrypoint", Kind::Words, "Overwrite the default ENTRYPOINT of the image"), |s| &mut container(s).command),
        Row::new([
            flag("env", Kind::Env, "Set environment variables").short('e'),
            flag("env-file", ANY, "Read in a file of environment variables"),
        ], [
            flag("env-add", Kind::Env, "Add or update an environment variable"),
            flag("env-rm", ANY, "Remove an environment variable"),
        ], edits::environment),
        both([flag("force", Kind::Bool, "Force update even if no changes require it")], edits::force).update_only(),
        option(plan::FORMAT).update_only(),
        Row::new([
            flag("generic-resource", Kind::Resource, "User defined resources"),
        ], [
            flag("generic-resource-add", Kind::Resource, "Add a Generic resource"),
            flag("generic-resource-rm", ANY, "Remove a Generic resource"),
        ], edits::generic_resources),
        list([
            flag("group", ANY, "Set one or more supplementary user groups for the container"),
            flag("group-add", ANY, "Add an additional supplementary user group to the container"),
            flag("group-rm", ANY, "Remove a previously added supplementary user group from the container"),
        ], |s| &mut container(s).groups, edits::set),
        both([
            flag("health-cmd", Kind::Text, "Command to run to check health"),
            flag("health-interval", Kind::PositiveDuration, "Time between running the check (ms|s|m|h)"),
            flag("health-retries", Kind::Int, "Consecutive failures needed to report unhealthy"),
            flag("health-start-interval", Kind::PositiveDuration, "Time between running the check during the start period (ms|s|m|h)"),
            flag("health-start-period", Kind::PositiveDuration, "Start period for the container to initialize before counting retries towards unstable (ms|s|m|h)"),
            flag("health-timeout", Kind::PositiveDuration, "Maximum time to allow one check to run (ms|s|m|h)"),
            flag("no-healthcheck", Kind::Bool, "Disable any container-specified HEALTHCHECK"),
        ], health::check),
        list([
            flag("host", Kind::Host, "Set one or more custom host-to-IP mappings (host:ip)"),
            flag("host-add", Kind::Host, "Add a custom host-to-IP mapping (\"host:ip\")"),
            flag("host-rm", ANY, "Remove a custom host-to-IP mapping (\"host:ip\")"),
        ], |s| &mut container(s).hosts, edits::hosts),
        field(flag("hostname", Kind::Text, "Container hostname"), |s| &mut container(s).hostname),
        field(flag("image", Kind::Text, "Service image tag"), |s| &mut container(s).image).update_only(),
        field(flag("init", Kind::Bool, "Use an init inside each service container to forward signals and reap processes"), |s| &mut container(s).init),
        Row::new([ISOLATION], [ISOLATION], |_, _| Ok(())),
        map([
            flag("label", Kind::Label, "Service labels").short('l'),
            flag("label-add", Kind::Label, "Add or update a service label"),
            flag("label-rm", ANY, "Remove a label by its key"),
        ], |s| &mut s.labels),
        field(flag("limit-cpu", Kind::Decimal, "Limit CPUs"), |s| &mut limits(s).nano_cpus),
        field(flag("limit-memory", Kind::Bytes, "Limit Memory"), |s| &mut limits(s).memory_bytes),
        field(flag("limit-pids", Kind::Int, "Limit maximum number of processes (default 0 = unlimited)"), |s| &mut limits(s).pids),
        both([
            flag("log-driver", Kind::Text, "Logging driver for service"),
            flag("log-opt", ANY, "Logging driver options"),
        ], health::log_driver),
        both([flag("max-concurrent", Kind::Uint, "Number of job tasks to run concurrently (default equal to --replicas)")], edits::concurrency),
        field(flag("memory-swap", Kind::Swap, "Swap Bytes (-1 for unlimited)"), |s| &mut resources(s).swap_bytes),
        field(flag("memory-swappiness", Kind::Int, "Tune memory swappiness (0-100), -1 to reset to default").default("-1"), |s| &mut resources(s).memory_swappiness),
        // The other flags depend on the mode, so a new service has it from the start: see
        // `edits::mode`.
        option(flag("mode", Kind::Text, "Service mode (\"replicated\", \"global\", \"replicated-job\", \"global-job\")").default("replicated")).create_only(),
        list([
            flag("mount", Kind::Mount, "Attach a filesystem mount to the service"),
            flag("mount-add", Kind::Mount, "Add or update a mount on a service"),
            flag("mount-rm", ANY, "Remove a mount by its target path"),
        ], |s| &mut container(s).mounts, edits::mounts),
        field(flag("name", Kind::Text, "Service name"), |s| &mut s.name).create_only(),
        Row::new([
            flag("network", Kind::Network, "Network attachments"),
        ], [
            flag("network-add", Kind::Network, "Add a network"),
            flag("network-rm", ANY, "Remove a network"),
        ], edits::networks),
        option(flag("no-resolve-image", Kind::Bool, "Do not query the registry to resolve image digest and supported platforms")),
        field(flag("oom-score-adj", Kind::Int, "Tune host's OOM preferences (-1000 to 1000) "), |s| &mut container(s).oom_score_adj),
        list([
            flag("placement-pref", Kind::Preference, "Add a placement preference"),
            flag("placement-pref-add", Kind::Preference, "Add a placement preference"),
            flag("placement-pref-rm", Kind::Preference, "Remove a placement preference"),
        ], |s| &mut placement(s).preferences, edits::preferences),
        list([
            flag("publish", Kind::Port, "Publish a port as a node port").short('p'),
            flag("publish-add", Kind::Port, "Add or update a published port"),
            flag("publish-rm", Kind::Port, "Remove a published port by its target port"),
        ], |s| &mut endpoint(s).ports, edits::ports),
        option(PROGRESS_DEADLINE),
        option(QUIET),
        field(flag("read-only", Kind::Bool, "Mount the container's root filesystem as read only"), |s| &mut container(s).read_only),
        both([flag("replicas", Kind::Uint, "Number of tasks")], edits::replicas),
        field(flag("replicas-max-per-node", Kind::Uint, "Maximum number of tasks per node (default 0 = unlimited)"), |s| &mut placement(s).max_replicas),
        field(flag("reserve-cpu", Kind::Decimal, "Reserve CPUs"), |s| &mut reservations(s).nano_cpus),
        field(flag("reserve-memory", Kind::Bytes, "Reserve Memory"), |s| &mut reservations(s).memory_bytes),
        field(flag("restart-condition", Kind::Text, "Restart when condition is met (\"none\", \"on-failure\", \"any\")").default("any"), |s| &mut restart(s).condition),
        field(flag("restart-delay", Kind::Duration, "Delay between restart attempts (ns|us|ms|s|m|h)").default("5s"), |s| &mut restart(s).delay),
        field(flag("restart-max-attempts", Kind::Uint, "Maximum number of restarts before giving up"), |s| &mut restart(s).max_attempts),
        field(flag("restart-window", Kind::Duration, "Window used to evaluate the restart policy (ns|us|ms|s|m|h)"), |s| &mut restart(s).window),
        option(flag("rollback", Kind::Bool, "Rollback to previous specification")).update_only(),
        field(flag("rollback-delay", Kind::Duration, "Delay between task rollbacks (ns|us|ms|s|m|h)").default("0s"), |s| &mut rollbacks(s).delay),
        field(flag("rollback-failure-action", Kind::Text, "Action on rollback failure (\"pause\", \"continue\")").default("pause"), |s| &mut rollbacks(s).failure_action),
        field(flag("rollback-max-failure-ratio", Kind::Float, "Failure rate to tolerate during a rollback").default("0"), |s| &mut rollbacks(s).max_failure_ratio),
        field(flag("rollback-monitor", Kind::Duration, "Duration after each task rollback to monitor for failure (ns|us|ms|s|m|h)").default("5s"), |s| &mut rollbacks(s).monitor),
        field(flag("rollback-order", Kind::Text, "Rollback order (\"start-first\", \"stop-first\")").default("stop-first"), |s| &mut rollbacks(s).order),
        field(flag("rollback-parallelism", Kind::Uint, "Maximum number of tasks rolled back simultaneously (0 to roll back all at once)").default("1"), |s| &mut rollbacks(s).parallelism),
        Row::new([
            flag("secret", SECRET, "Specify secrets to expose to the service"),
        ], [
            flag("secret-add", SECRET, "Add or update a secret on a service"),
            flag("secret-rm", ANY, "Remove a secret"),
        ], edits::secrets),
        field(flag("stop-grace-period", Kind::Duration, "Time to wait before force killing a container (ns|us|ms|s|m|h)").default("10s"), |s| &mut container(s).stop_grace_period),
        field(flag("stop-signal", Kind::Text, "Signal to stop the container"), |s| &mut container(s).stop_signal),
        map([
            flag("sysctl", ANY, "Sysctl options"),
            flag("sysctl-add", ANY, "Add or update a Sysctl option"),
            flag("sysctl-rm", ANY, "Remove a Sysctl option"),
        ], |s| &mut container(s).sysctls),
        field(flag("tty", Kind::Bool, "Allocate a pseudo-TTY").short('t'), |s| &mut container(s).tty),
        Row::new([
            flag("ulimit", Kind::Ulimit, "Ulimit options").default("[]"),
        ], [
            flag("ulimit-add", Kind::Ulimit, "Add or update a ulimit option").default("[]"),
            flag("ulimit-rm", ANY, "Remove a ulimit option"),
        ], edits::ulimits),
        field(flag("update-delay", Kind::Duration, "Delay between updates (ns|us|ms|s|m|h)").default("0s"), |s| &mut updates(s).delay),
        field(flag("update-failure-action", Kind::Text, "Action on update failure (\"pause\", \"continue\", \"rollback\")").default("pause"), |s| &mut updates(s).failure_action),
        field(flag("update-max-failure-ratio", Kind::Float, "Failure rate to tolerate during an update").default("0"), |s| &mut updates(s).max_failure_ratio),
        field(flag("update-monitor", Kind::Duration, "Duration after each task update to monitor for failure (ns|us|ms|s|m|h)").default("5s"), |s| &mut updates(s).monitor),
        field(flag("update-order", Kind::Text, "Update order (\"start-first\", \"stop-first\")").default("stop-first"), |s| &mut updates(s).order),
        field(flag("update-parallelism", Kind::Uint, "Maximum number of tasks updated simultaneously (0 to update all at once)").default("1"), |s| &mut updates(s).parallelism),
        field(flag("user", Kind::Text, "Username or UID (format: <name|uid>[:<group|gid>])").short('u'), |s| &mut container(s).user),
        option(flag("with-registry-auth", Kind::Bool, "Send registry authentication details to swarm agents")),
        field(flag("workdir", Kind::Text, "Working directory inside the container").short('w'), |s| &mut container(s).dir),
    ]
}

/// The flags of `service create`.
pub(in crate::commands::service) fn create_flags() -> Vec<Flag> {
    rows().into_iter().flat_map(|row| row.create).collect()
}

/// The flags of `service update`.
pub(in crate::commands::service) fn update_flags() -> Vec<Flag> {
    rows().into_iter().flat_map(|row| row.update).collect()
}

/// Writes the flags that were given into a specification. The rest of it stays as it is.
pub(in crate::commands::service) fn apply(spec: &mut ServiceSpec, given: &Given<'_>) -> Outcome {
    let changed = |flag: &Flag| given.matches.changed(flag.name);
    let rows = rows().into_iter();
    rows.filter(|row| row.create.iter().chain(&row.update).any(changed))
        .try_for_each(|row| (row.apply)(spec, given))
}
