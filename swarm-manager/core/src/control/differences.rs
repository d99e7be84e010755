//! The differences of two specifications. Plans end up in the logs of pipelines, and every viewer reads
//! the history. So they have values only for images, replicas, ports, resources, volumes and our own labels, and otherwise names.

use alloc::{
    borrow::ToOwned as _,
    collections::{BTreeMap, BTreeSet},
    format,
    string::{String, ToString as _},
    vec::Vec,
};

use swarm_model::{
    store::Store,
    types::{
        FileReference, Labels, Mount, MountKind, PublishMode, Resources, STACK_IMAGE_LABEL,
        Service, ServiceMode, ServiceSpec,
    },
};

use crate::orchestrator::changes::{comparable, is_same};

/// The digits of a digest that are shown.
const SHORT_DIGEST: usize = "sha256:".len() + 12;

/// A line for each change that it knows. `stores` are those before and after.
pub(crate) fn between(old: Option<&Service>, new: &Service, stores: [&Store; 2]) -> Vec<String> {
    let Some(old) = old else {
        return of_new(&new.spec);
    };
    let mut diff = Diff {
        specs: [&old.spec, &new.spec],
        lines: Vec::new(),
    };
    diff.value("image", image);
    diff.value("replicas", replicas);
    let scaled = |from: &ServiceSpec| ServiceSpec {
        mode: old.spec.mode,
        ..from.clone()
    };
    let previous = old
        .previous_spec
        .as_ref()
        .filter(|it| it.mode != old.spec.mode);
    if previous.is_some_and(|it| it.mode == new.spec.mode && is_same(&scaled(it), &old.spec)) {
        (diff.lines).push("undoes the service's last change, which has scaled it".to_owned());
    }
    diff.value("ports", ports);
    diff.value("limits", |it| amounts(&it.task.resources.limits));
    diff.value("reservations", |it| {
        amounts(&it.task.resources.reservations)
    });
    diff.values("volume at", volumes);
    diff.names("mounts", mounts);
    diff.names("environment", environment);
    diff.names("secrets", |it| files(&it.task.container.secrets));
    diff.names("configs", |it| files(&it.task.container.configs));
    diff.names("networks", |spec| {
        let named = spec.task.networks.iter().filter_map(|it| {
            let network = stores.iter().find_map(|store| store.network(&it.network))?;
            Some((network.spec.annotations.name.as_str(), it))
        });
        named.collect()
    });
    diff.values("label", |it| labels(&it.annotations.labels, true));
    diff.names("labels", |it| labels(&it.annotations.labels, false));
    diff.values("container label", |it| {
        labels(&it.task.container.labels, true)
    });
    diff.names("container labels", |it| {
        labels(&it.task.container.labels, false)
    });
    diff.lines
}

/// The image of a new service, and what reaches outside of it: its ports and its volumes.
fn of_new(spec: &ServiceSpec) -> Vec<String> {
    let mut lines = Vec::from([format!("image: {}", image(spec))]);
    let ports = ports(spec);
    lines.extend((!ports.is_empty()).then(|| format!("ports: {ports}")));

    let named = volumes(spec)
        .into_iter()
        .filter(|(_, name)| !name.is_empty());
    lines.extend(named.map(|(target, name)| format!("volume at {target}: {name}")));
    lines
}

/// The line for the changes that [`between`] leaves to clients. The client of a rollback has no file
/// to compare.
pub(crate) fn undescribed(old: &ServiceSpec, new: &ServiceSpec) -> Option<String> {
    let names = Vec::from_iter(behaviour(&comparable(old), &comparable(new)));
    (!names.is_empty()).then(|| format!("changed: {}", names.join(", ")))
}

/// The changed settings of what the tasks do, of where they run, and of how they are replaced.
fn behaviour(old: &ServiceSpec, new: &ServiceSpec) -> impl Iterator<Item = &'static str> + use<> {
    let [one, other] = [old, new].map(|spec| &spec.task.container);
    let settings = [
        (
            "command",
            (&one.command, &one.args) != (&other.command, &other.args),
        ),
        ("health check", one.healthcheck != other.healthcheck),
        ("user", one.user != other.user),
        ("hostname", one.hostname != other.hostname),
        (
            "constraints",
            old.task.placement.constraints != new.task.placement.constraints,
        ),
        ("restart policy", old.task.restart != new.task.restart),
        (
            "update settings",
            (&old.update, &old.rollback) != (&new.update, &new.rollback),
        ),
    ];
    settings
        .into_iter()
        .filter_map(|(name, differs)| differs.then_some(name))
}

/// The parts of two specifications that differ, in a few words each. A new image is named.
pub(crate) fn summary(old: &ServiceSpec, new: &ServiceSpec) -> Vec<String> {
    let specs = [old, new].map(comparable);
    let [old, new] = &specs;
    let mut parts = Vec::new();
    if old.task.container.image != new.task.container.image {
        parts.push(image(new));
    }

    let mut diff = Diff {
        specs: [old, new],
        lines: Vec::new(),
    };
    diff.names("secret", |spec| files(&spec.task.container.secrets));
    diff.names("config", |spec| files(&spec.task.container.configs));
    diff.names("env", environment);
    parts.extend(diff.lines.iter().map(|line| line.replacen(':', "", 1)));

    parts.extend(behaviour(old, new).map(str::to_owned));
    let others = [
        (
            "mounts",
            old.task.container.mounts != new.task.container.mounts,
        ),
        ("ports", old.endpoint != new.endpoint),
        ("networks", old.task.networks != new.task.networks),
        ("resources", old.task.resources != new.task.resources),
        (
            "labels",
            [true, false].iter().any(|&ours| {
                labels(&old.annotations.labels, ours) != labels(&new.annotations.labels, ours)
            }),
        ),
    ];
    let changed = others.into_iter().filter(|(_, differs)| *differs);
    parts.extend(changed.map(|(name, _)| name.to_owned()));
    if parts.is_empty() {
        parts.push("other settings".to_owned());
    }
    parts
}

/// The environment variables by their names.
fn environment(spec: &ServiceSpec) -> BTreeMap<&str, &String> {
    let entries = spec.task.container.env.iter();
    let named = entries.map(|entry| (entry.split('=').next().unwrap_or(entry), entry));
    named.collect()
}

struct Diff<'s> {
    specs: [&'s ServiceSpec; 2],
    lines: Vec<String>,
}

impl<'s> Diff<'s> {
    fn change(&mut self, title: &str, [old, new]: [&str; 2]) {
        if old != new {
            let [old, new] = [old, new].map(|it| if it.is_empty() { "(unset)" } else { it });
            self.lines.push(format!("{title}: {old} -> {new}"));
        }
    }

    fn value(&mut self, title: &str, of: impl Fn(&ServiceSpec) -> String) {
        let [old, new] = self.specs.map(of);
        self.change(title, [&old, &new]);
    }

    fn values(&mut self, title: &str, of: impl Fn(&'s ServiceSpec) -> BTreeMap<&'s str, &'s str>) {
        let maps = self.specs.map(of);
        let keys: BTreeSet<_> = maps.iter().flat_map(BTreeMap::keys).collect();
        for key in keys {
            let values = maps
                .each_ref()
                .map(|it| it.get(key).copied().unwrap_or_default());
            self.change(&format!("{title} {key}"), values);
        }
    }

    /// `+ADDED ~CHANGED -REMOVED`
    fn names<V: PartialEq>(
        &mut self,
        title: &str,
        of: impl Fn(&'s ServiceSpec) -> BTreeMap<&'s str, V>,
    ) {
        let [old, new] = self.specs.map(of);
        let added = new.keys().filter(|it| !old.contains_key(*it));
        let changed = new
            .iter()
            .filter(|(key, it)| old.get(*key).is_some_and(|old| old != *it));
        let removed = old.keys().filter(|it| !new.contains_key(*it));
        let names: Vec<String> = (added.map(|it| format!("+{it}")))
            .chain(changed.map(|it| format!("~{}", it.0)))
            .chain(removed.map(|it| format!("-{it}")))
            .collect();
        (self.lines).extend((!names.is_empty()).then(|| format!("{title}: {}", names.join(" "))));
    }
}

fn image(spec: &ServiceSpec) -> String {
    let image = &spec.task.container.image;
    let digest = image.find('@').map(|at| at + 1 + SHORT_DIGEST);
    (digest.and_then(|end| image.get(..end)).unwrap_or(image)).to_owned()
}

fn replicas(spec: &ServiceSpec) -> String {
    match spec.mode {
        ServiceMode::Replicated { replicas } => replicas.to_string(),
        ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        } => format!("{total_completions} ({max_concurrent} at a time)"),
        ServiceMode::Global | ServiceMode::GlobalJob => String::new(),
    }
}

pub(crate) fn ports(spec: &ServiceSpec) -> String {
    let ports = spec.endpoint.iter().flat_map(|it| &it.ports).map(|port| {
        let mode = match port.publish_mode {
            PublishMode::Host => " (host)",
            PublishMode::Ingress => "",
        };
        match (port.published_port, port.target_port, port.protocol) {
            (0, target, protocol) => format!("{target}/{protocol}{mode}"),
            (published, target, protocol) => format!("{published}:{target}/{protocol}{mode}"),
        }
    });
    ports.collect::<Vec<_>>().join(", ")
}

fn amounts(resources: &Resources) -> String {
    #[expect(clippy::cast_precision_loss, reason = "amounts to show")]
    let amounts = [
        (resources.nano_cpus as f64 / 1e9, "CPU"),
        (resources.memory_bytes as f64 / f64::from(1 << 20), "MiB"),
    ];
    let given = amounts.into_iter().filter(|it| it.0 > 0.0);
    let shown = given.map(|(amount, unit)| format!("{amount} {unit}"));
    shown.collect::<Vec<_>>().join(", ")
}

/// The names of the volumes by their targets.
pub(crate) fn volumes(spec: &ServiceSpec) -> BTreeMap<&str, &str> {
    let mounts = spec.task.container.mounts.iter();
    let named = mounts.filter_map(|mount| match &mount.kind {
        MountKind::Volume(volume) => Some((&*mount.target, &*volume.source)),
        MountKind::Bind(_) | MountKind::Tmpfs(_) => None,
    });
    named.collect()
}

/// The mounts by their targets, without what [`volumes`] shows.
fn mounts(spec: &ServiceSpec) -> BTreeMap<&str, Mount> {
    let mounts = spec.task.container.mounts.iter().map(|mount| {
        let mut rest = mount.clone();
        if let MountKind::Volume(volume) = &mut rest.kind {
            volume.source.clear();
        }
        (&*mount.target, rest)
    });
    mounts.collect()
}

fn files(references: &[FileReference]) -> BTreeMap<&str, BTreeMap<&str, &FileReference>> {
    let mut files = BTreeMap::<_, BTreeMap<_, _>>::new();
    for it in references {
        files.entry(&*it.name).or_default().insert(&*it.target, it);
    }
    files
}

/// Ours, or all others. The line of the image says what the stack's label of it would.
fn labels(all: &Labels, are_ours: bool) -> BTreeMap<&str, &str> {
    let all = all.iter().map(|(name, value)| (&**name, &**value));
    let is_shown = |name: &str| name.starts_with("swarm.") == are_ours && name != STACK_IMAGE_LABEL;
    all.filter(|it| is_shown(it.0)).collect()
}
