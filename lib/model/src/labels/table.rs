//! Every `swarm.*` label. Refusals, warnings and `docs/reference/labels.md` follow from these
//! rows, so a new label is one row beside the code that acts on it.

use alloc::{
    format,
    string::{String, ToString},
};

use swarm_go::value::{boolean, given};

use self::Kind::{Container, Engine, Network, Node, Secret, Service, Swarm, Task, Volume};
use super::{
    backup, cron, ingress_address, node_wait, policy, rebalance, sleep, start, traffic, update,
    volume,
};
use crate::{devices, exposure, network_options::ENCRYPTED_BY_DEFAULT, types::Labels};

/// The engine label that says where packets to published ports are forwarded.
pub const INGRESS_HOOK: &str = "swarm.ingress-hook";
/// The engine label in which a node shows its `--allow-published-from`.
pub const NODE_ALLOW_LIST: &str = "swarm.allow-published-from";
/// The label with the record of a service that an import has parked.
pub const IMPORT_PARKED: &str = "swarm.import.parked";
/// The ID that a secret has in Docker. Values cannot be read, so this label tells a second import
/// that it is the same secret.
pub const IMPORT_ID: &str = "swarm.import.id";
/// The label of a volume that an import has made.
pub const IMPORT_FROM: &str = "swarm.import.from";
/// The label of a volume that has what was set aside of another, with that one's name.
pub const IMPORT_REPLACED: &str = "swarm.import.replaced";
/// With the name of an imported service as suffix: the label of the nodes that have its data.
pub const IMPORT_DATA: &str = "swarm.import.data";

/// What has labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A service.
    Service,
    /// The containers of a service.
    Task,
    /// A standalone container.
    Container,
    /// A network.
    Network,
    /// A volume.
    Volume,
    /// A node.
    Node,
    /// The engine in a node's description.
    Engine,
    /// A secret or a config.
    Secret,
    /// The swarm.
    Swarm,
}

impl Kind {
    /// What messages and the reference call it.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Service => "a service",
            Self::Task => "the containers of a service",
            Self::Container => "a standalone container",
            Self::Network => "a network",
            Self::Volume => "a volume",
            Self::Node => "a node",
            Self::Engine => "a node's engine",
            Self::Secret => "a secret",
            Self::Swarm => "the swarm",
        }
    }

    /// How a user sets its labels, if there is a flag for that.
    pub(super) const fn flag(self) -> Option<&'static str> {
        match self {
            Self::Service => Some("service create --label, or deploy.labels in a stack file"),
            Self::Task => Some("service create --container-label, or labels in a stack file"),
            Self::Container => Some("run --label"),
            Self::Network => Some("network create --label"),
            Self::Node => Some("node update --label-add"),
            Self::Volume | Self::Engine | Self::Secret | Self::Swarm => None,
        }
    }

    /// Under these prefixes a label that it does not take is refused, as in every release. Agents
    /// close the ports of a service whose labels they cannot read. No prefix may be added: its
    /// labels were free in an earlier release.
    pub(super) const fn reserved(self) -> &'static [&'static str] {
        match self {
            Self::Service | Self::Task => &[traffic::PREFIX, policy::PREFIX],
            Self::Container | Self::Network => &[policy::PREFIX],
            Self::Node => &[traffic::PREFIX],
            Self::Volume | Self::Engine | Self::Secret | Self::Swarm => &[],
        }
    }

    /// Under these prefixes a request may add no unknown label. Stored objects keep theirs.
    pub(super) const fn claimed(self) -> &'static [&'static str] {
        match self {
            Self::Service | Self::Task => &[
                cron::PREFIX,
                sleep::PREFIX,
                start::PREFIX,
                update::PREFIX,
                "swarm.volume.",
            ],
            Self::Container => &[traffic::PREFIX],
            Self::Network => &["swarm.network.", traffic::PREFIX],
            Self::Secret => &["swarm.backup."],
            Self::Volume | Self::Node | Self::Engine | Self::Swarm => &[],
        }
    }
}

/// Reads a map that has only this label, and says what is wrong with it.
pub type Parser = fn(&Labels) -> Result<(), String>;

/// One label.
#[derive(Debug)]
pub struct Label {
    /// Its name.
    pub name: &'static str,
    /// What may follow the name, such as `.PORT`; empty if nothing may.
    pub suffix: &'static str,
    /// Where it has an effect.
    pub of: &'static [Kind],
    /// Its values in Markdown, and their parser. `None` if the product sets it.
    pub value: Option<(&'static str, Parser)>,
    /// Its effect in Markdown.
    pub effect: &'static str,
    /// The advice for a user who sets it elsewhere; empty to name the objects that take it.
    pub instead: &'static str,
}

const PLAIN: Label = Label {
    name: "",
    suffix: "",
    of: &[],
    value: None,
    effect: "",
    instead: "",
};

/// All labels, in the order of the reference.
pub const LABELS: &[Label] = &[
    Label {
        name: "swarm.traffic.allow",
        suffix: ".PORT",
        of: &[Service, Container],
        value: Some((
            "addresses and subnets: `10.0.0.0/8,2001:db8::7`",
            read_traffic,
        )),
        effect: "Only these sources reach the published ports. The node's \
            `--allow-published-from` applies as well. With a published port as suffix, such \
            as `.8080` or `.53/udp`, the list is for that port, in place of the common one.",
        ..PLAIN
    },
    Label {
        name: "swarm.traffic.affinity",
        of: &[Service],
        value: Some(("`client-ip`", read_traffic)),
        effect: "All connections from one client address reach the same task, as long as the \
            service has the same tasks.",
        ..PLAIN
    },
    Label {
        name: "swarm.traffic.prefer",
        of: &[Service],
        value: Some(("`local`", read_traffic)),
        effect: "A node sends connections to its own tasks of the service as long as one of them \
            serves.",
        ..PLAIN
    },
    Label {
        name: "swarm.traffic.return",
        of: &[Service],
        value: Some(("`direct`", read_traffic)),
        effect: "Direct server return (DSR): replies bypass the ingress node. The network must \
            let a node send with another node's address.",
        ..PLAIN
    },
    Label {
        name: "swarm.traffic.translate",
        of: &[Service],
        value: Some(("`connect`, `packet`", read_traffic)),
        effect: "Where a virtual IP becomes a backend: once in the client's socket (`connect`, \
            the default), or in each packet.",
        ..PLAIN
    },
    Label {
        name: "swarm.traffic.source",
        of: &[Service],
        value: Some(("`gateway`", read_traffic)),
        effect: "Tasks see their gateway in place of the clients of published ports.",
        ..PLAIN
    },
    Label {
        name: "swarm.traffic.drain-timeout",
        of: &[Service],
        value: Some(("a duration; default `10s`", read_traffic)),
        effect: "How long a stopping task waits for every node to stop sending it new \
            connections.",
        ..PLAIN
    },
    Label {
        name: traffic::STOP_DELAY,
        of: &[Service],
        value: Some(("a duration", read_traffic)),
        effect: "How long a task is listed as shutting down before its stop signal, for proxies \
            that address tasks.",
        ..PLAIN
    },
    Label {
        name: "swarm.traffic.weight",
        of: &[Node],
        value: Some(("1 to 100; default 1", |it| text(traffic::weight(it)))),
        effect: "Each task on the node gets this many times as many connections.",
        ..PLAIN
    },
    Label {
        name: policy::ALLOW,
        suffix: ".NAME",
        of: &[Service],
        value: Some(("[rules](../network/policy.md#rules)", |it| {
            text(policy::check_values(it, policy::ALLOW))
        })),
        effect: "Who may connect to the service.",
        ..PLAIN
    },
    Label {
        name: policy::EGRESS,
        suffix: ".NAME",
        of: &[Service],
        value: Some(("[rules](../network/policy.md#rules)", |it| {
            text(policy::check_values(it, policy::ALLOW))
        })),
        effect: "What the service may reach outside its networks, by address or DNS name.",
        ..PLAIN
    },
    Label {
        name: policy::ISOLATE,
        suffix: ".NAME",
        of: &[Network],
        value: Some(("[rules](../network/policy.md#rules)", |it| {
            text(policy::check_values(it, policy::ISOLATE))
        })),
        effect: "Who may connect to the network's members.",
        ..PLAIN
    },
    Label {
        name: policy::MODE,
        of: &[Service, Network],
        value: Some(("`enforce`, `audit`", |it| {
            text(policy::check_values(it, policy::ALLOW))
        })),
        effect: "Whether what no rule allows is dropped (the default), or only counted.",
        ..PLAIN
    },
    Label {
        name: node_wait::WAIT,
        of: &[Service],
        value: Some(("a duration, or `always`", |it| text(node_wait::wait(it)))),
        effect: "How long a task waits for its node when that is down, before it is replaced \
            elsewhere. The default is 5 minutes at the home of a volume, and 15 seconds for a job.",
        ..PLAIN
    },
    Label {
        name: sleep::AFTER,
        of: &[Service],
        value: Some(("a duration of at least `10s`", |it| text(sleep::after(it)))),
        effect: "After so long without traffic or open connections, the service \
            [sleeps](../run/sleep.md) until the next connection.",
        ..PLAIN
    },
    Label {
        name: start::AFTER,
        of: &[Service],
        value: Some(
            ("`SERVICE:healthy` and `JOB:completed`, with commas", |it| {
                text(start::dependencies(it))
            }),
        ),
        effect: "The service's rollouts [wait](../run/start-order.md) until these conditions are \
            met.",
        ..PLAIN
    },
    Label {
        name: start::RELEASE,
        of: &[Service],
        value: Some(("a version, such as `1.4.2`", |it| text(start::release(it)))),
        effect: "A rollout also waits until the others have \
            [the same value](../run/start-order.md#with-dockers-client).",
        ..PLAIN
    },
    Label {
        name: update::CANARY,
        of: &[Service],
        value: Some(("a number of tasks: `1`, or `1:10m`", |labels| {
            text(update::canaries(labels))
        })),
        effect: "An update first starts so many [canaries](../run/releases.md#canaries). It goes \
            on after the time, or after a promotion.",
        ..PLAIN
    },
    Label {
        name: update::PROMOTE,
        of: &[Service],
        value: Some(("a release's number", read_release_command)),
        effect: "Promotes that release's canaries. The label is not stored.",
        ..PLAIN
    },
    Label {
        name: update::RESTORE,
        of: &[Service],
        value: Some(("a release's number", read_release_command)),
        effect: "Rolls the service back to that release. The label is not stored.",
        ..PLAIN
    },
    Label {
        name: cron::SCHEDULE,
        of: &[Service],
        value: Some((
            "[a cron expression](../run/cron.md#schedules): `30 3 * * *`",
            read_cron,
        )),
        effect: "The job runs at these times, and not when it is created or updated.",
        ..PLAIN
    },
    Label {
        name: cron::TIMEZONE,
        of: &[Service],
        value: Some(("an IANA time zone; default `UTC`", read_cron)),
        effect: "The time zone of the schedule.",
        ..PLAIN
    },
    Label {
        name: cron::OVERLAP,
        of: &[Service],
        value: Some(("`forbid`, `replace`", read_cron)),
        effect: "Whether a run waits for the one in progress (the default), or stops it.",
        ..PLAIN
    },
    Label {
        name: cron::DEADLINE,
        of: &[Service],
        value: Some(("a duration; default `1h`", read_cron)),
        effect: "How late a run may start.",
        ..PLAIN
    },
    Label {
        name: cron::TIMEOUT,
        of: &[Service],
        value: Some(("a duration", read_cron)),
        effect: "How long a run may take before it is stopped.",
        ..PLAIN
    },
    Label {
        name: cron::SUSPEND,
        of: &[Service],
        value: Some(("`true`, `false`", read_cron)),
        effect: "The schedule starts no runs.",
        ..PLAIN
    },
    Label {
        name: rebalance::LABEL,
        of: &[Service],
        value: Some(("`auto`", rebalance::check)),
        effect: "Tasks [move](../run/rebalancing.md) to nodes with less load, once those have \
            been ready for five minutes.",
        ..PLAIN
    },
    Label {
        name: volume::POLICY,
        of: &[Service, Swarm],
        value: Some(("`auto`, `keep`, `move`, `cache` or `none`", |it| {
            text(volume::check(it))
        })),
        effect: "Whether tasks [stay with their volumes](../run/volumes.md#volume-policies), and \
            whether a drain moves the data. The default is the swarm's label, or `auto`.",
        ..PLAIN
    },
    Label {
        name: volume::WRITERS,
        of: &[Service],
        value: Some(("`one` or `many`", |it| text(volume::check(it)))),
        effect: "Whether its tasks may write to a volume [beside other \
            writers](../run/volumes.md#shared-volumes).",
        ..PLAIN
    },
    Label {
        name: volume::MAX_DOWNTIME,
        of: &[Service, Swarm],
        value: Some(("a duration; default `60s`", |it| text(volume::check(it)))),
        effect: "How long the last pass of a [move](../run/volumes.md#move-a-volume) may take. \
            The swarm's label is the default.",
        ..PLAIN
    },
    Label {
        name: volume::STANDBY,
        of: &[Service],
        value: Some(("a schedule, at most once a minute", |it| {
            text(volume::check(it))
        })),
        effect: "When its volumes are copied to a [standby](../run/standby.md) on another node.",
        ..PLAIN
    },
    Label {
        name: volume::MAX_FREEZE,
        of: &[Service, Swarm],
        value: Some(("a duration; default `5s`", |it| text(volume::check(it)))),
        effect: "How long such a copy or a backup may [freeze](../run/standby.md#the-freeze) the containers. \
            The swarm's label is the default.",
        ..PLAIN
    },
    Label {
        name: backup::OPT_OUT,
        of: &[Service],
        value: Some(("`none`", |it| text(backup::opts_out(it)))),
        effect: "[Off-site backups](../operate/off-site-backups.md) leave out the volumes that \
            only such services write to.",
        ..PLAIN
    },
    Label {
        name: backup::SCHEDULE,
        of: &[Secret],
        value: Some(("a schedule, at most once a minute", |it| {
            text(backup::schedule(it))
        })),
        effect: "When the swarm is saved to the store that the secret names.",
        ..PLAIN
    },
    Label {
        name: backup::KEEP,
        of: &[Secret],
        value: Some((
            "`all`, or counts of `h`, `d`, `w`, `m`, `y`; default `7d,4w,6m`",
            |it| text(backup::retention(it)),
        )),
        effect: "The hours, days, weeks, months and years of which the last snapshot stays.",
        ..PLAIN
    },
    Label {
        name: ingress_address::ADDRESS,
        of: &[Swarm],
        value: Some(("an address of each family", ingress_address::check)),
        effect: "The [ingress addresses](../network/ingress-address.md), as `swarm update \
            --ingress-address` sets them.",
        instead: "use swarm update --ingress-address",
        ..PLAIN
    },
    Label {
        name: ingress_address::CONSTRAINT,
        of: &[Swarm],
        value: Some(("constraints", ingress_address::check)),
        effect: "The nodes that may hold them.",
        instead: "use swarm update --ingress-constraint",
        ..PLAIN
    },
    Label {
        name: devices::DEVICES,
        of: &[Task],
        value: Some((
            "values of `docker run --device`: `/dev/fuse,vendor.com/gpu=all`",
            devices::check,
        )),
        effect: "The tasks get these [devices](../run/devices.md), on nodes that allow and have \
            them.",
        ..PLAIN
    },
    Label {
        name: devices::PRIVILEGED,
        of: &[Task],
        value: Some(("`true`, `false`", devices::check)),
        effect: "The tasks are [privileged](../run/devices.md#privileged-tasks), on nodes that \
            allow it.",
        ..PLAIN
    },
    Label {
        name: ENCRYPTED_BY_DEFAULT,
        of: &[Swarm],
        value: Some(("`true`, `false`", read_boolean)),
        effect: "New overlay networks are encrypted unless their option `encrypted` says \
            otherwise.",
        instead: "use network create --opt encrypted, or swarm update --encrypted-networks",
        ..PLAIN
    },
    Label {
        name: exposure::TRUSTED,
        of: &[Swarm],
        value: Some(("subnets", |labels| exposure::trusted(labels).map(drop))),
        effect: "Within each, nodes with [public addresses](../operate/public-addresses.md) do not encrypt.",
        instead: "use swarm update --trusted-subnets",
        ..PLAIN
    },
    Label {
        name: exposure::TUNNEL_PORT,
        of: &[Swarm],
        value: Some(("a port", |labels| exposure::tunnel_port(labels).map(drop))),
        effect: "Changes the UDP port of WireGuard.",
        instead: "use swarm update --tunnel-port",
        ..PLAIN
    },
    Label {
        name: INGRESS_HOOK,
        of: &[Engine],
        effect: "Whether XDP or tc forwards the packets to published ports. `node inspect` shows \
            it.",
        ..PLAIN
    },
    Label {
        name: NODE_ALLOW_LIST,
        of: &[Engine],
        effect: "The node's `--allow-published-from`, which `policy check` reads.",
        ..PLAIN
    },
    Label {
        name: super::restrictions::BY_HAND,
        of: &[Service],
        effect: "The allow lists and policies that were set by hand, and that a deployment keeps.",
        ..PLAIN
    },
    Label {
        name: IMPORT_PARKED,
        of: &[Service],
        effect: "[`import docker`](../start/migrating.md) keeps the replicas and ports of a parked \
            service here.",
        ..PLAIN
    },
    Label {
        name: IMPORT_ID,
        of: &[Secret],
        effect: "The ID that an imported secret has in Docker.",
        ..PLAIN
    },
    Label {
        name: IMPORT_FROM,
        of: &[Volume],
        effect: "An import has made the volume.",
        ..PLAIN
    },
    Label {
        name: IMPORT_REPLACED,
        of: &[Volume],
        effect: "The volume has what an import has set aside of the volume with this name.",
        ..PLAIN
    },
    Label {
        name: IMPORT_DATA,
        suffix: ".SERVICE",
        of: &[Node],
        effect: "The node has data of this imported service, whose constraint names the label.",
        ..PLAIN
    },
];

/// The row of a label.
pub(super) fn find(name: &str) -> Option<&'static Label> {
    LABELS.iter().find(|label| {
        name.strip_prefix(label.name).is_some_and(|rest| {
            rest.is_empty() || (rest.starts_with('.') && !label.suffix.is_empty())
        })
    })
}

fn text<T, E: ToString>(parsed: Result<T, E>) -> Result<(), String> {
    parsed.map(drop).map_err(|error| error.to_string())
}

fn read_cron(labels: &Labels) -> Result<(), String> {
    text(cron::Settings::of(labels))
}

fn read_release_command(labels: &Labels) -> Result<(), String> {
    text(update::command(labels))
}

fn read_traffic(labels: &Labels) -> Result<(), String> {
    text(traffic::Rules::read(labels))
}

fn read_boolean(labels: &Labels) -> Result<(), String> {
    let mut all = labels.iter();
    match all.find(|(_, value)| given(value).is_some() && boolean(value).is_none()) {
        Some((name, value)) => Err(format!("label {name}: {value:?} is neither true nor false")),
        None => Ok(()),
    }
}
