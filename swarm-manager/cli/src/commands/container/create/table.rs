//! The flags of `create` and `run` that describe the container, one per row. `update` has some of
//! them.

use swarm_api::container::create::{ContainerCreate, Words};

use super::{edits, networks};
use crate::flags::{Field, Flag, Kind, Matches, flag};
use crate::values::{capabilities_of, container, mount, pairs};

const ANY: Kind = Kind::List;
/// Why flags have no effect.
const WINDOWS: &str = "it concerns Windows containers alone";

const CGROUPNS_HELP: &str = "Cgroup namespace to use (host|private)
'host':    Run the container in the Docker host's cgroup namespace
'private': Run the container in its own private cgroup namespace
'':        Use the cgroup namespace as configured by the
           default-cgroupns-mode option on the daemon (default)";

/// One flag, or a few that belong together.
pub(super) struct Row {
    pub(super) flags: Vec<Flag>,
    /// Writes the values into the request. It is called if any of the flags is given.
    pub(super) apply: Apply,
}

type Apply = Box<dyn Fn(&mut ContainerCreate, &Matches) -> Result<(), String>>;
type Place<T> = fn(&mut ContainerCreate) -> &mut T;

fn group<const N: usize>(
    flags: [Flag; N],
    apply: impl Fn(&mut ContainerCreate, &Matches) -> Result<(), String> + 'static,
) -> Row {
    Row {
        flags: flags.into(),
        apply: Box::new(apply),
    }
}

/// A flag whose last value is one value of the request.
fn field<T: Field + 'static>(flag: Flag, place: Place<T>) -> Row {
    group([flag], move |request, matches| {
        T::read(flag.kind, matches.text(flag.name)).map(|value| *place(request) = value)
    })
}

/// A flag whose values together are one value of the request.
fn whole<T: 'static>(flag: Flag, place: Place<T>, read: fn(&[String]) -> Result<T, String>) -> Row {
    group([flag], move |request, matches| {
        read(matches.list(flag.name)).map(|value| *place(request) = value)
    })
}

/// A flag with one item of a list for each value.
fn items<T: 'static>(flag: Flag, place: Place<Vec<T>>, read: fn(&str) -> Result<T, String>) -> Row {
    group([flag], move |request, matches| {
        let read = matches.list(flag.name).iter().map(|text| read(text));
        place(request).extend(read.collect::<Result<Vec<T>, _>>()?);
        Ok(())
    })
}

fn texts(flag: Flag, place: Place<Vec<String>>) -> Row {
    items(flag, place, |text| Ok(text.to_owned()))
}

/// A flag that has no place in the request.
fn unsent(flag: Flag) -> Row {
    group([flag], |_, _| Ok(()))
}

fn refused(name: &'static str, reason: &'static str) -> Row {
    unsent(flag(name, Kind::Text, "").refused(reason))
}

/// `--entrypoint` names one executable; an empty one removes the image's.
impl Field for Words {
    fn read(_: Kind, text: &str) -> Result<Self, String> {
        Ok(Self(vec![text.to_owned()]))
    }
}

pub(super) fn all() -> Vec<Row> {
    let parts = [
        process(),
        storage(),
        network(),
        isolation(),
        limits(),
        updatable(),
    ];
    parts.into_iter().flatten().collect()
}

#[rustfmt::skip] // one flag per line
fn process() -> Vec<Row> {
    vec![
        group([
            flag("attach", Kind::Stream, "Attach to STDIN, STDOUT or STDERR").short('a'),
            flag("interactive", Kind::Bool, "Keep STDIN open even if not attached").short('i'),
        ], edits::streams),
        field(flag("tty", Kind::Bool, "Allocate a pseudo-TTY").short('t'), |c| &mut c.tty),
        field(flag("entrypoint", Kind::Text, "Overwrite the default ENTRYPOINT of the image"), |c| &mut c.entrypoint),
        group([
            flag("env", Kind::Env, "Set environment variables").short('e'),
            flag("env-file", ANY, "Read in a file of environment variables"),
        ], edits::environment),
        group([
            flag("label", Kind::Label, "Set meta data on a container").short('l'),
            flag("label-file", ANY, "Read in a line delimited file of labels"),
        ], edits::labels),
        whole(flag("annotation", Kind::Map, "Add an annotation to the container (passed through to the OCI runtime)").default("map[]"), |c| &mut c.host_config.annotations, |all| Ok(pairs(all))),
        field(flag("user", Kind::Text, "Username or UID (format: <name|uid>[:<group|gid>])").short('u'), |c| &mut c.user),
        texts(flag("group-add", ANY, "Add additional groups to join"), |c| &mut c.host_config.group_add),
        field(flag("workdir", Kind::Text, "Working directory inside the container").short('w'), |c| &mut c.working_dir),
        field(flag("init", Kind::Bool, "Run an init inside the container that forwards signals and reaps processes"), |c| &mut c.host_config.init),
        field(flag("stop-signal", Kind::Text, "Signal to stop the container"), |c| &mut c.stop_signal),
        field(flag("stop-timeout", Kind::Int, "Timeout (in seconds) to stop a container"), |c| &mut c.stop_timeout),
        field(flag("rm", Kind::Bool, "Automatically remove the container and its associated anonymous volumes when it exits"), |c| &mut c.host_config.auto_remove),
        field(flag("cidfile", Kind::Text, "Write the container ID to the file"), |c| &mut c.host_config.container_id_file),
        field(flag("log-driver", Kind::Text, "Logging driver for the container"), |c| &mut c.host_config.log_config.kind),
        whole(flag("log-opt", ANY, "Log driver options"), |c| &mut c.host_config.log_config.config, |all| Ok(pairs(all))),
        group([
            flag("health-cmd", Kind::Text, "Command to run to check health"),
            flag("health-interval", Kind::PositiveDuration, "Time between running the check (ms|s|m|h) (default 0s)"),
            flag("health-retries", Kind::Int, "Consecutive failures needed to report unhealthy"),
            flag("health-start-interval", Kind::PositiveDuration, "Time between running the check during the start period (ms|s|m|h) (default 0s)"),
            flag("health-start-period", Kind::PositiveDuration, "Start period for the container to initialize before starting health-retries countdown (ms|s|m|h) (default 0s)"),
            flag("health-timeout", Kind::PositiveDuration, "Maximum time to allow one check to run (ms|s|m|h) (default 0s)"),
            flag("no-healthcheck", Kind::Bool, "Disable any container-specified HEALTHCHECK"),
        ], |c, matches| crate::commands::health::apply(c.healthcheck.get_or_insert_default(), matches)),
    ]
}

#[rustfmt::skip]
fn storage() -> Vec<Row> {
    vec![
        group([flag("volume", ANY, "Bind mount a volume").short('v')], edits::volumes),
        items(flag("mount", Kind::Mount, "Attach a filesystem mount to the container"), |c| &mut c.host_config.mounts, mount::parse),
        whole(flag("tmpfs", ANY, "Mount a tmpfs directory"), |c| &mut c.host_config.tmpfs, |all| Ok(edits::tmpfs(all))),
        texts(flag("volumes-from", ANY, "Mount volumes from the specified container(s)"), |c| &mut c.host_config.volumes_from),
        field(flag("volume-driver", Kind::Text, "Optional volume driver for the container"), |c| &mut c.host_config.volume_driver),
        field(flag("read-only", Kind::Bool, "Mount the container's root filesystem as read only"), |c| &mut c.host_config.readonly_rootfs),
        field(flag("shm-size", Kind::Bytes, "Size of /dev/shm"), |c| &mut c.host_config.shm_size),
        refused("storage-opt", "the snapshotter has no options for one container"),
    ]
}

#[rustfmt::skip]
fn network() -> Vec<Row> {
    vec![
        group([
            flag("ip", Kind::Text, "IPv4 address (e.g., 172.30.100.104)"),
            flag("ip6", Kind::Text, "IPv6 address (e.g., 2001:db8::33)"),
            flag("link", ANY, "Add link to another container"),
            flag("link-local-ip", ANY, "Container IPv4/IPv6 link-local addresses"),
            flag("mac-address", Kind::Text, "Container MAC address (e.g., 92:d0:c6:0a:29:33)"),
            flag("network", Kind::Endpoint, "Connect a container to a network").alias("net"),
            flag("network-alias", ANY, "Add network-scoped alias for the container").alias("net-alias"),
        ], networks::endpoints),
        group([
            flag("expose", ANY, "Expose a port or a range of ports"),
            flag("publish", ANY, "Publish a container's port(s) to the host").short('p'),
        ], networks::ports),
        field(flag("publish-all", Kind::Bool, "Publish all exposed ports to random ports").short('P'), |c| &mut c.host_config.publish_all_ports),
        field(flag("hostname", Kind::Text, "Container host name").short('h'), |c| &mut c.hostname),
        field(flag("domainname", Kind::Text, "Container NIS domain name"), |c| &mut c.domainname),
        whole(flag("add-host", Kind::Host, "Add a custom host-to-IP mapping (host:ip)"), |c| &mut c.host_config.extra_hosts, |all| Ok(container::extra_hosts(all))),
        texts(flag("dns", Kind::Ip, "Set custom DNS servers"), |c| &mut c.host_config.dns),
        texts(flag("dns-option", ANY, "Set DNS options").alias("dns-opt"), |c| &mut c.host_config.dns_options),
        texts(flag("dns-search", Kind::Domain, "Set custom DNS search domains"), |c| &mut c.host_config.dns_search),
    ]
}

#[rustfmt::skip]
fn isolation() -> Vec<Row> {
    vec![
        field(flag("privileged", Kind::Bool, "Give extended privileges to this container"), |c| &mut c.host_config.privileged),
        whole(flag("cap-add", ANY, "Add Linux capabilities"), |c| &mut c.host_config.cap_add, |all| Ok(capabilities_of(all).into_iter().collect())),
        whole(flag("cap-drop", ANY, "Drop Linux capabilities"), |c| &mut c.host_config.cap_drop, |all| Ok(capabilities_of(all).into_iter().collect())),
        group([flag("security-opt", ANY, "Security Options")], edits::security),
        whole(flag("sysctl", Kind::Map, "Sysctl options").default("map[]"), |c| &mut c.host_config.sysctls, |all| Ok(pairs(all))),
        items(flag("gpus", Kind::Gpus, "GPU devices to add to the container ('all' to pass all GPUs)"), |c| &mut c.host_config.device_requests, container::gpus),
        group([flag("device", ANY, "Add a host device to the container")], edits::devices),
        texts(flag("device-cgroup-rule", ANY, "Add a rule to the cgroup allowed devices list"), |c| &mut c.host_config.device_cgroup_rules),
        field(flag("cgroupns", Kind::Text, CGROUPNS_HELP), |c| &mut c.host_config.cgroupns_mode),
        field(flag("ipc", Kind::Text, "IPC mode to use"), |c| &mut c.host_config.ipc_mode),
        field(flag("pid", Kind::Text, "PID namespace to use"), |c| &mut c.host_config.pid_mode),
        field(flag("userns", Kind::Text, "User namespace to use"), |c| &mut c.host_config.userns_mode),
        field(flag("uts", Kind::Text, "UTS namespace to use"), |c| &mut c.host_config.uts_mode),
        field(flag("runtime", Kind::Text, "Runtime to use for this container"), |c| &mut c.host_config.runtime),
        unsent(flag("isolation", Kind::Text, "").default("default").refused(WINDOWS)),
    ]
}

#[rustfmt::skip]
fn limits() -> Vec<Row> {
    vec![
        field(flag("cgroup-parent", Kind::Text, "Optional parent cgroup for the container"), |c| &mut c.host_config.cgroup_parent),
        field(flag("memory-swappiness", Kind::Int, "Tune container memory swappiness (0 to 100)").default("-1"), |c| &mut c.host_config.memory_swappiness),
        field(flag("oom-kill-disable", Kind::Bool, "Disable OOM Killer"), |c| &mut c.host_config.oom_kill_disable),
        field(flag("oom-score-adj", Kind::Int, "Tune host's OOM preferences (-1000 to 1000)"), |c| &mut c.host_config.oom_score_adj),
        whole(flag("ulimit", Kind::Ulimit, "Ulimit options").default("[]"), |c| &mut c.host_config.ulimits, container::ulimits),
        items(flag("blkio-weight-device", Kind::DeviceWeight, "Block IO weight (relative device weight)").default("[]"), |c| &mut c.host_config.blkio_weight_device, container::device_weight),
        items(flag("device-read-bps", Kind::DeviceBytes, "Limit read rate (bytes per second) from a device").default("[]"), |c| &mut c.host_config.blkio_device_read_bps, container::device_bytes),
        items(flag("device-write-bps", Kind::DeviceBytes, "Limit write rate (bytes per second) to a device").default("[]"), |c| &mut c.host_config.blkio_device_write_bps, container::device_bytes),
        items(flag("device-read-iops", Kind::DeviceOperations, "Limit read rate (IO per second) from a device").default("[]"), |c| &mut c.host_config.blkio_device_read_iops, container::device_operations),
        items(flag("device-write-iops", Kind::DeviceOperations, "Limit write rate (IO per second) to a device").default("[]"), |c| &mut c.host_config.blkio_device_write_iops, container::device_operations),
        unsent(flag("cpu-count", Kind::Int, "").without_effect(WINDOWS)),
        unsent(flag("cpu-percent", Kind::Int, "").without_effect(WINDOWS)),
        refused("io-maxbandwidth", WINDOWS),
        refused("io-maxiops", WINDOWS),
    ]
}

/// The flags that `update` has too.
#[rustfmt::skip]
pub(super) fn updatable() -> Vec<Row> {
    vec![
        field(flag("blkio-weight", Kind::Uint16, "Block IO (relative weight), between 10 and 1000, or 0 to disable (default 0)"), |c| &mut c.host_config.blkio_weight),
        field(flag("cpu-period", Kind::Int, "Limit CPU CFS (Completely Fair Scheduler) period"), |c| &mut c.host_config.cpu_period),
        field(flag("cpu-quota", Kind::Int, "Limit CPU CFS (Completely Fair Scheduler) quota"), |c| &mut c.host_config.cpu_quota),
        field(flag("cpu-rt-period", Kind::Int, "Limit CPU real-time period in microseconds"), |c| &mut c.host_config.cpu_realtime_period),
        field(flag("cpu-rt-runtime", Kind::Int, "Limit CPU real-time runtime in microseconds"), |c| &mut c.host_config.cpu_realtime_runtime),
        field(flag("cpu-shares", Kind::Int, "CPU shares (relative weight)").short('c'), |c| &mut c.host_config.cpu_shares),
        field(flag("cpus", Kind::Decimal, "Number of CPUs"), |c| &mut c.host_config.nano_cpus),
        field(flag("cpuset-cpus", Kind::Text, "CPUs in which to allow execution (0-3, 0,1)"), |c| &mut c.host_config.cpuset_cpus),
        field(flag("cpuset-mems", Kind::Text, "MEMs in which to allow execution (0-3, 0,1)"), |c| &mut c.host_config.cpuset_mems),
        field(flag("memory", Kind::Bytes, "Memory limit").short('m'), |c| &mut c.host_config.memory),
        field(flag("memory-reservation", Kind::Bytes, "Memory soft limit"), |c| &mut c.host_config.memory_reservation),
        field(flag("memory-swap", Kind::Swap, "Swap limit equal to memory plus swap: '-1' to enable unlimited swap"), |c| &mut c.host_config.memory_swap),
        field(flag("pids-limit", Kind::Int, "Tune container pids limit (set -1 for unlimited)"), |c| &mut c.host_config.pids_limit),
        group([flag("restart", Kind::Text, "Restart policy to apply when a container exits").default("no")], edits::restart),
        unsent(flag("kernel-memory", Kind::Bytes, "").without_effect("Linux has dropped this limit, and --memory includes kernel memory")),
    ]
}
