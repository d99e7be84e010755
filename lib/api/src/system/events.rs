//! The messages of `/events`, and their filters.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use swarm_model::{
    store::{self, Object},
    time::Timestamp,
    types::{Cluster, Endpoint, Labels, MovePhase, Network, ServiceMode, VolumeDriver},
};

use crate::{
    container::Container,
    filters::Filters,
    json::{enum_names::EnumName as _, unix_seconds},
    version::{ApiVersion, V1_52},
};

/// The attribute of a swarm's event that says who made the change; see [`swarm_model::author`].
pub const AUTHOR: &str = "author";

/// Something that happened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    /// Kind of the object: `service`, `container`, ...
    pub kind: String,
    /// What happened to it: `create`, `update`, `remove`, ...
    pub action: String,
    /// Identifier of the object.
    pub id: String,
    /// Its name, and what has changed.
    pub attributes: BTreeMap<String, String>,
    /// The attributes that are labels of a container, and so can have any name.
    pub labels: BTreeSet<String>,
    /// Whether it happened in the cluster, and not only on this node.
    pub swarm: bool,
    /// When.
    pub at: Timestamp,
}

/// An event as clients read it.
#[derive(Clone, Debug, Serialize)]
pub struct EventMessage<'a> {
    /// The action again, for clients before version 1.52 of the API.
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<&'a str>,
    #[serde(rename = "Type")]
    kind: &'a str,
    #[serde(rename = "Action")]
    action: &'a str,
    #[serde(rename = "Actor")]
    actor: Actor<'a>,
    scope: &'static str,
    time: i64,
    #[serde(rename = "timeNano")]
    time_nano: u64,
}

/// The object of an event.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Actor<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    attributes: &'a BTreeMap<String, String>,
}

impl Event {
    /// The form that clients read.
    pub fn message(&self, version: ApiVersion) -> EventMessage<'_> {
        let old = version < V1_52 && matches!(self.kind.as_str(), "container" | "image");
        let image = self.attributes.get("image").map(String::as_str);
        EventMessage {
            status: old.then_some(self.action.as_str()),
            id: old.then_some(self.id.as_str()),
            from: image.filter(|_| old && self.kind == "container"),
            kind: &self.kind,
            action: &self.action,
            actor: Actor {
                id: &self.id,
                attributes: &self.attributes,
            },
            scope: if self.swarm { "swarm" } else { "local" },
            time: unix_seconds(self.at),
            time_nano: self.at.0,
        }
    }

    /// An event of a container, with its labels.
    pub fn of_container(
        container: &Container,
        action: &str,
        exit_code: Option<u32>,
        at: Timestamp,
    ) -> Self {
        let mut attributes = container.labels.clone();
        attributes.insert("image".to_owned(), container.image.clone());
        attributes.insert("name".to_owned(), container.name.clone());
        attributes.extend(exit_code.map(|code| ("exitCode".to_owned(), code.to_string())));
        Self {
            kind: "container".to_owned(),
            action: action.to_owned(),
            id: container.id.clone(),
            attributes,
            labels: container.labels.keys().cloned().collect(),
            swarm: false,
            at,
        }
    }

    /// The same with one more attribute.
    pub fn with(mut self, name: &str, value: impl Into<String>) -> Self {
        self.labels.remove(name);
        self.attributes.insert(name.to_owned(), value.into());
        self
    }

    /// An event of a volume of this node.
    pub fn of_volume(action: &str, name: &str, driver: &VolumeDriver, at: Timestamp) -> Self {
        Self {
            attributes: [("driver".to_owned(), driver.name().to_owned())].into(),
            ..Self::of_host("volume", action, name, at)
        }
    }

    /// What happens to a container's volumes when it starts, or when it ends.
    pub fn of_mounts(container: &Container, starts: bool, at: Timestamp) -> Vec<Self> {
        let volumes = container
            .mounts
            .iter()
            .filter(|mount| !mount.name.is_empty());
        let events = volumes.map(|mount| {
            let driver = VolumeDriver::named(&mount.driver);
            if !starts {
                return Self::of_volume("unmount", &mount.name, &driver, at);
            }
            Self::of_volume("mount", &mount.name, &driver, at)
                .with("destination", &mount.destination)
                .with("propagation", &mount.propagation)
                .with("read/write", mount.rw.to_string())
        });
        let events = events.map(|event| event.with("container", &container.id));
        events.collect()
    }

    /// A container is connected to a network, or disconnected.
    pub fn of_endpoint(
        container: &Container,
        [id, name, driver]: [&str; 3],
        connects: bool,
        at: Timestamp,
    ) -> Self {
        let action = if connects { "connect" } else { "disconnect" };
        Self::of_host("network", action, id, at)
            .with("name", name)
            .with("type", driver)
            .with("container", &container.id)
    }

    /// An event of an image, volume or network of this node, which is identified by its name.
    pub fn of_host(kind: &str, action: &str, name: &str, at: Timestamp) -> Self {
        Self {
            kind: kind.to_owned(),
            action: action.to_owned(),
            id: name.to_owned(),
            attributes: [("name".to_owned(), name.to_owned())].into(),
            labels: BTreeSet::new(),
            swarm: false,
            at,
        }
    }

    /// The event of a change that the managers applied `at` some time. `None` if clients see no
    /// difference.
    pub fn of_cluster(change: &store::Event, at: Timestamp) -> Option<Self> {
        let (action, old, new) = match change {
            store::Event::Created(new) => ("create", None, new),
            store::Event::Updated {
                old: Object::Cluster(old),
                new: Object::Cluster(new),
            } => return of_swarm(old, new, at),
            store::Event::Updated { old, new } if is_bookkeeping(old, new) => return None,
            store::Event::Updated { old, new } => ("update", Some(old), new),
            store::Event::Removed(old) => ("remove", None, old),
        };
        let (kind, id, name) = subject(new)?;
        let mut attributes = Labels::from([("name".to_owned(), name)]);
        for (key, value) in tracked_attributes(new)
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
        {
            let before = old
                .map(tracked_attributes)
                .and_then(|mut tracked_attributes| tracked_attributes.remove(key));
            if let Some(before) = before.filter(|before| *before != value) {
                if !before.is_empty() {
                    attributes.insert(format!("{key}.old"), before);
                }
                attributes.insert(format!("{key}.new"), value);
            }
        }
        if let Object::Volume(volume) = new {
            // The nodes announce the volume itself; its record has events only when it changes.
            if old.is_none() || attributes.len() == 1 {
                return None;
            }
            attributes.insert("driver".to_owned(), VolumeDriver::LOCAL.to_owned());
            attributes.insert("node".to_owned(), volume.hostname.clone());
        }
        if matches!(new, Object::File(file) if file.retired) {
            attributes.insert("retired".to_owned(), "true".to_owned());
        }
        if let Object::Task(task) = new {
            let owners = [
                ("service", task.service.as_str()),
                ("node", task.node.as_str()),
            ];
            attributes.extend(
                owners.map(|(kind, id)| (format!("com.docker.swarm.{kind}.id"), id.to_owned())),
            );
        }
        Some(Self {
            kind: kind.to_owned(),
            action: action.to_owned(),
            id,
            attributes,
            labels: BTreeSet::new(),
            swarm: true,
            at,
        })
    }
}

/// A change of the swarm's own settings, for which Docker has no event.
fn of_swarm(old: &Cluster, new: &Cluster, at: Timestamp) -> Option<Event> {
    let (before, after) = (&old.root_ca, &new.root_ca);
    let has_new_token = before.worker_secret != after.worker_secret
        || before.manager_secret != after.manager_secret;
    let has_new_root =
        before.cert_pem != after.cert_pem || before.rotation.is_some() != after.rotation.is_some();
    let holders = |cluster: &Cluster| {
        let held = cluster.holders.iter().filter(|it| !it.node.is_empty());
        let held = held.map(|it| format!("{} on {}", it.address, it.hostname));
        held.collect::<Vec<_>>().join(",")
    };
    let has_moved = holders(old) != holders(new);
    let parts = [
        ("settings", old.spec != new.spec),
        ("join-tokens", has_new_token),
        ("root-ca", has_new_root),
        ("unlock-key", old.lock.version != new.lock.version),
        ("data-path-port", old.data_path_port != new.data_path_port),
        ("ingress-address", has_moved),
    ];
    let changed: Vec<&str> = parts.iter().filter(|it| it.1).map(|it| it.0).collect();
    let event = Event {
        swarm: true,
        ..Event::of_host("swarm", "update", new.id.as_str(), at)
    };
    let mut event = event.with("name", &new.spec.annotations.name);
    if has_moved {
        event = event
            .with("holder.old", holders(old))
            .with("holder.new", holders(new));
    }
    (!changed.is_empty()).then(|| event.with("changed", changed.join(",")))
}

/// Whether the managers have only noted something that is no change for clients. Decisions have
/// events of their own.
fn is_bookkeeping(old: &Object, new: &Object) -> bool {
    match (old, new) {
        (Object::Network(old), Object::Network(new)) => {
            let shown =
                |network: &Network| network.allocation.map(|it| (it.vni, it.subnet, it.gateway));
            old.spec == new.spec && shown(old) == shown(new)
        }
        (Object::Service(old), Object::Service(new)) => {
            let is_empty = |it: &Endpoint| it.ports.is_empty() && it.virtual_ips.is_empty();
            let is_allocated =
                old.endpoint.is_none() && new.endpoint.as_ref().is_some_and(is_empty);
            let is_noted = (old.spec_version, &old.endpoint) == (new.spec_version, &new.endpoint);
            (is_allocated || is_noted || old.slot_nodes != new.slot_nodes)
                && (&old.spec, &old.update_status) == (&new.spec, &new.update_status)
        }
        (Object::Node(old), Object::Node(new)) => {
            old.containers != new.containers && (&old.spec, &old.status) == (&new.spec, &new.status)
        }
        (_, _) => false,
    }
}

/// Kind, identifier and name of an object.
fn subject(object: &Object) -> Option<(&'static str, String, String)> {
    let named = |kind, id: &str, name: &str| Some((kind, id.to_owned(), name.to_owned()));
    match object {
        Object::Cluster(_) | Object::Bans(_) | Object::Release(_) | Object::Revision(_) => None,
        Object::Node(node) => {
            let hostname = node.description.as_ref().map(|found| &found.hostname);
            let name = Some(&node.spec.annotations.name).filter(|name| !name.is_empty());
            let name = name.or(hostname).map_or("", String::as_str);
            named("node", node.id.as_str(), name)
        }
        Object::Service(service) => {
            let name = &service.spec.annotations.name;
            named("service", service.id.as_str(), name)
        }
        Object::Task(task) => named("task", task.id.as_str(), &task.name()),
        Object::Network(network) => {
            let name = &network.spec.annotations.name;
            named("network", network.id.as_str(), name)
        }
        Object::File(file) => {
            let name = &file.spec.annotations.name;
            named(file.kind.name(), file.id.as_str(), name)
        }
        Object::Volume(volume) => named("volume", &volume.name, &volume.name),
        Object::User(user) => named("user", &user.spec.name, &user.spec.name),
    }
}

/// The attributes whose changes an update reports, by Docker's name for it.
fn tracked_attributes(object: &Object) -> BTreeMap<&'static str, String> {
    let word = |word: &str| word.to_owned();
    match object {
        Object::Node(node) => [
            ("availability", word(node.spec.availability.api_name())),
            ("role", word(node.spec.role.api_name())),
            ("state", word(node.status.state.api_name())),
        ]
        .into(),
        Object::Service(service) => {
            let update = service.update_status.as_ref();
            let replicas = if let ServiceMode::Replicated { replicas } = service.spec.mode {
                replicas.to_string()
            } else {
                String::new()
            };
            let state = update.map_or("", |update| update.state.api_name());
            [
                ("image", service.spec.task.container.image.clone()),
                ("replicas", replicas),
                ("updatestate", word(state)),
            ]
            .into()
        }
        Object::Task(task) => [
            ("desiredstate", word(task.desired_state.api_name())),
            ("state", word(task.status.state.api_name())),
        ]
        .into(),
        Object::Volume(volume) => [
            ("node", volume.hostname.clone()),
            ("move", word(volume.phase().map_or("none", MovePhase::name))),
            ("message", volume.message.clone()),
        ]
        .into(),
        Object::Cluster(_)
        | Object::Network(_)
        | Object::File(_)
        | Object::Bans(_)
        | Object::User(_)
        | Object::Release(_)
        | Object::Revision(_) => BTreeMap::new(),
    }
}

/// Which events a client wants.
#[derive(Clone, Debug, Default)]
pub struct EventFilters {
    filters: Filters,
    /// Only events from this time on. Zero means no limit.
    pub since: Timestamp,
    /// Only events until this time. `None` means that the stream has no end.
    pub until: Option<Timestamp>,
}

/// Filters that name an object.
const OBJECTS: [&str; 10] = [
    "config",
    "container",
    "image",
    "network",
    "node",
    "plugin",
    "secret",
    "service",
    "task",
    "volume",
];

impl EventFilters {
    /// The filters of a request, and the time that it asks for.
    pub fn new(filters: Filters, since: Timestamp, until: Option<Timestamp>) -> Self {
        Self {
            filters,
            since,
            until,
        }
    }

    /// Whether the client asked for events of tasks. Docker has none, and they are many, so others
    /// do not get them.
    pub fn wants_tasks(&self) -> bool {
        let is_given = |kind: &str| self.filters.values(kind).is_some();
        let mut kinds = self.filters.values("type").into_iter().flatten();
        is_given("task") || kinds.any(|kind| kind == "task")
    }

    /// Whether the client wants an event. An event of a task's container also belongs to its
    /// service, node and task.
    pub fn accept(&self, event: &Event) -> bool {
        let names = |kind: &str, wanted: &str| {
            let name = event.attributes.get("name");
            let own = event.kind == kind
                && (event.id.starts_with(wanted)
                    || name.is_some_and(|name| name.starts_with(wanted)));
            let owner = |part: &str| {
                let label = format!("com.docker.swarm.{kind}.{part}");
                let value = event.attributes.get(&label);
                value.is_some_and(|value| value.starts_with(wanted))
            };
            own || owner("id") || owner("name") || (kind == "image" && event.image_is(wanted))
        };
        let scope = if event.swarm { "swarm" } else { "local" };
        event.at >= self.since
            && self.until.is_none_or(|until| event.at <= until)
            && (event.kind != "task" || self.wants_tasks())
            && self.filters.exact("type", &event.kind)
            && self.filters.exact("scope", scope)
            && self.filters.any("event", |wanted| {
                event.action == wanted || event.action.starts_with(&format!("{wanted}:"))
            })
            && self.filters.labels("label", &event.attributes)
            && OBJECTS
                .into_iter()
                .all(|kind| self.filters.any(kind, |wanted| names(kind, wanted)))
    }
}

impl Event {
    /// Whether a container was made of an image, given with or without its tag.
    fn image_is(&self, wanted: &str) -> bool {
        let image = self.attributes.get("image").map_or("", String::as_str);
        let tagged = image.split('@').next().unwrap_or_default();
        let tag = tagged
            .rsplit_once(':')
            .filter(|(_, tag)| !tag.contains('/'));
        [image, tagged, tag.map_or(tagged, |(name, _)| name)].contains(&wanted)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_model::types::{Availability, Node, Service, ServiceSpec, Task};

    use super::*;
    use crate::filters;

    fn service(replicas: u64) -> Object {
        Object::Service(Box::new(Service {
            id: "bbbbbbbbbbbbbbbbbbbbbbbbb".parse().unwrap(),
            spec: ServiceSpec::replicated("web", "web:1", replicas),
            ..Service::default()
        }))
    }

    #[test]
    fn changes_of_the_cluster_are_reported_as_by_docker() {
        let at = Timestamp(1_795_359_157_500_000_000);
        let scaled = store::Event::Updated {
            old: service(1),
            new: service(3),
        };
        let event = Event::of_cluster(&scaled, at).unwrap();
        assert_eq!(
            json!(event.message(V1_52)),
            json!({
                "Type": "service",
                "Action": "update",
                "Actor": {
                    "ID": "bbbbbbbbbbbbbbbbbbbbbbbbb",
                    "Attributes": {"name": "web", "replicas.new": "3", "replicas.old": "1"},
                },
                "scope": "swarm",
                "time": 1_795_359_157,
                "timeNano": 1_795_359_157_500_000_000_u64,
            })
        );
        let mut drained = Node::default();
        drained.spec.availability = Availability::Drain;
        let drained = store::Event::Updated {
            old: Object::Node(Node::default()),
            new: Object::Node(drained),
        };
        let event = Event::of_cluster(&drained, at).unwrap();
        assert_eq!(event.attributes["availability.new"], "drain");
    }

    #[test]
    fn a_change_of_the_swarm_names_its_parts_and_bookkeeping_is_no_event() {
        let changed = |edit: fn(&mut Cluster)| {
            let mut new = Cluster::default();
            edit(&mut new);
            let (old, new) = (Object::Cluster(Cluster::default()), Object::Cluster(new));
            let event = Event::of_cluster(&store::Event::Updated { old, new }, Timestamp(1));
            event.map(|event| format!("{} {}", event.kind, event.attributes["changed"]))
        };
        assert_eq!(changed(|swarm| swarm.next_vni += 1), None);
        let two = changed(|swarm| {
            swarm.spec.keep_old_snapshots += 1;
            swarm.root_ca.worker_secret.push('x');
        });
        assert_eq!(two.unwrap(), "swarm settings,join-tokens");
    }

    #[test]
    fn filters_choose_events_by_object_action_and_type() {
        let mut labels = Labels::new();
        labels.insert("com.docker.swarm.service.name".to_owned(), "web".to_owned());
        let container = Container {
            id: "0123".to_owned(),
            name: "web.1.x".to_owned(),
            image: "web:1".to_owned(),
            labels,
            ..Container::default()
        };
        let died = Event::of_container(&container, "die", Some(137), Timestamp(5));
        let made = Event::of_cluster(&store::Event::Created(service(1)), Timestamp(5)).unwrap();
        let task = store::Event::Created(Object::Task(Task::default()));
        let task = Event::of_cluster(&task, Timestamp(5)).unwrap();
        let accepted = |text: &str| {
            let filters = Filters::parse(Some(text), filters::EVENTS).unwrap();
            let filters = EventFilters::new(filters, Timestamp(1), Some(Timestamp(9)));
            [&died, &made, &task].map(|event| filters.accept(event))
        };
        for (text, expected) in [
            ("{}", [true, true, false]),
            (r#"{"type":["container"]}"#, [true, false, false]),
            (r#"{"type":["task"]}"#, [false, false, true]),
            (r#"{"service":["web"]}"#, [true, true, false]),
            (r#"{"container":["web.1"]}"#, [true, false, false]),
            (r#"{"image":["web"]}"#, [true, false, false]),
            (r#"{"event":["create"]}"#, [false, true, false]),
            (r#"{"scope":["swarm"]}"#, [false, true, false]),
            (r#"{"node":["x"]}"#, [false, false, false]),
            (
                r#"{"label":["com.docker.swarm.service.name=web"]}"#,
                [true, false, false],
            ),
        ] {
            assert_eq!(accepted(text), expected, "{text}");
        }
        let late = EventFilters::new(Filters::default(), Timestamp(6), None);
        assert!(!late.accept(&died));
        let from = |version| json!(died.message(version)).get("from").cloned();
        assert_eq!(
            [from(crate::version::DEFAULT), from(V1_52)],
            [Some(json!("web:1")), None]
        );
    }
}
