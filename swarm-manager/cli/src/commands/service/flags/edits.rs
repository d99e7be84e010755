//! What the flags of `service create` and `service update` do when it is more than writing one
//! value: how an update merges its `--X-add` and `--X-rm` flags into a list, and flags that depend
//! on each other. Removing always comes first, so a value that is removed and added stays.
//!
//! Lists whose order means nothing are sorted, so that the same set of values is the same
//! specification and replaces no task.
#![expect(
    clippy::unnecessary_wraps,
    reason = "the rows of the table call all of these functions in the same way"
)]

use std::collections::BTreeSet;

use swarm_api::container::mount::Mount;
use swarm_api::container::spec::{ConfigReference, ReferenceFile, SecretReference};
use swarm_api::swarm::endpoint::PortConfig;
use swarm_api::swarm::service_spec::{Global, Replicated, ReplicatedJob, ServiceMode, ServiceSpec};
use swarm_api::swarm::task_spec::Preference;
use swarm_model::types::{FileKind, GenericResource};

use super::row::{Edit, Given, read_all};
use super::spec_fields::{container, reservations};
use crate::error::{CliError, Outcome};
use crate::flags::Matches;
use crate::values::{attachment, capabilities_of, env_file, file, key, ulimit};

/// The mode of a new service, without its counts.
pub(in crate::commands::service) fn mode(matches: &Matches) -> Result<ServiceMode, CliError> {
    let mut mode = ServiceMode::default();
    match matches.text("mode") {
        "global" => mode.global = Some(Global {}),
        "global-job" => mode.global_job = Some(Global {}),
        "replicated" => mode.replicated = Some(Replicated::default()),
        "replicated-job" => mode.replicated_job = Some(ReplicatedJob::default()),
        other => {
            return Err(CliError::refused(format!(
                "Unknown mode: {other}, only replicated and global supported"
            )));
        }
    }
    let is_global = mode.global.is_some() || mode.global_job.is_some();
    for name in ["replicas", "replicas-max-per-node"] {
        let count = matches.uint(name);
        // Zero tasks are a number of replicas, but no limit per node.
        if is_global && count.is_some_and(|count| count > 0 || name == "replicas") {
            return Err(CliError::refused(format!(
                "{name} can only be used with replicated or replicated-job mode"
            )));
        }
    }
    Ok(mode)
}

/// Sets the number of tasks. Returns whether the mode has one.
pub(in crate::commands::service) fn scale(mode: &mut ServiceMode, count: u64) -> bool {
    if let Some(replicated) = &mut mode.replicated {
        replicated.replicas = Some(count);
    } else if let Some(job) = &mut mode.replicated_job {
        job.total_completions = Some(count);
        job.max_concurrent.get_or_insert(count);
    } else {
        return false;
    }
    true
}

/// `--replicas`.
pub(in crate::commands::service) fn replicas(spec: &mut ServiceSpec, given: &Given<'_>) -> Outcome {
    match given.matches.uint("replicas") {
        Some(count) if !scale(&mut spec.mode, count) => Err(CliError::refused(
            "replicas can only be used with replicated mode",
        )),
        Some(_) | None => Ok(()),
    }
}

/// `--max-concurrent`.
pub(in crate::commands::service) fn concurrency(
    spec: &mut ServiceSpec,
    given: &Given<'_>,
) -> Outcome {
    let job = spec.mode.replicated_job.as_mut().ok_or_else(|| {
        CliError::refused("max-concurrent can only be used with replicated-job mode")
    })?;
    job.max_concurrent = given.matches.uint("max-concurrent");
    Ok(())
}

/// `--force`: a task with another number than its service is replaced, though nothing else differs.
pub(in crate::commands::service) fn force(spec: &mut ServiceSpec, given: &Given<'_>) -> Outcome {
    spec.task_template.force_update += u64::from(given.matches.on("force"));
    Ok(())
}

/// A list that is a set: constraints, groups, resolver settings.
pub(in crate::commands::service) fn set(list: &mut Vec<String>, edit: Edit<String>) -> Outcome {
    list.retain(|item| !edit.removed.contains(item));
    list.extend(edit.added);
    list.sort();
    list.dedup();
    Ok(())
}

/// Placement preferences, which are removed by what they spread over. The first one counts most, so
/// they keep their order.
pub(in crate::commands::service) fn preferences(
    list: &mut Vec<Preference>,
    edit: Edit<Preference>,
) -> Outcome {
    list.retain(|known| !edit.removed.contains(&known.spread.spread_descriptor));
    for preference in edit.added {
        if !list.contains(&preference) {
            list.push(preference);
        }
    }
    Ok(())
}

/// Mounts, which are known by their target: an added one replaces the one that is there.
pub(in crate::commands::service) fn mounts(list: &mut Vec<Mount>, edit: Edit<Mount>) -> Outcome {
    let targets: BTreeSet<&String> = edit.added.iter().map(|mount| &mount.target).collect();
    if targets.len() < edit.added.len() {
        return Err(CliError::refused("duplicate mount target"));
    }

    list.retain(|known| !edit.removed.contains(&known.target));
    list.retain(|known| !targets.contains(&known.target));
    list.extend(edit.added);
    list.sort_by(|a, b| (&a.source, &a.target).cmp(&(&b.source, &b.target)));
    Ok(())
}

/// Published ports. `--publish-rm` names a port in the container, its protocol and its mode.
pub(in crate::commands::service) fn ports(
    list: &mut Vec<PortConfig>,
    edit: Edit<PortConfig>,
) -> Outcome {
    let target = |port: &PortConfig| {
        let (protocol, mode) = (port.protocol.clone(), port.publish_mode.clone());
        (port.target_port, protocol, mode)
    };
    let removed: Vec<PortConfig> = read_all(&edit.removed)?;
    let removed: BTreeSet<_> = removed.iter().map(target).collect();
    list.retain(|port| !removed.contains(&target(port)));
    let identity = |port: &PortConfig| (port.published_port, target(port));
    let mut known: BTreeSet<_> = list.iter().map(identity).collect();
    list.extend(
        edit.added
            .into_iter()
            .filter(|port| known.insert(identity(port))),
    );
    list.sort_by_cached_key(|port| {
        let (published, (target, protocol, mode)) = (port.published_port, target(port));
        format!("{published}:{target}/{protocol}/{mode}")
    });
    Ok(())
}

/// Lines of `/etc/hosts`. `--host-rm` takes a name out of all lines, or out of those with one
/// address. The first line with a name counts, so they keep their order.
pub(in crate::commands::service) fn hosts(list: &mut Vec<String>, edit: Edit<String>) -> Outcome {
    for text in &edit.removed {
        let (gone, address) = text.split_once(':').unwrap_or((text, ""));
        for line in list.iter_mut() {
            let mut words = line.split_whitespace();
            let own = words.next().unwrap_or_default();
            if address.is_empty() || address == own {
                let names = words.filter(|name| *name != gone);
                let kept: Vec<&str> = std::iter::once(own).chain(names).collect();
                *line = kept.join(" ");
            }
        }
    }
    // An address without a name has no use.
    list.retain(|line| line.contains(' '));
    for line in edit.added {
        if !list.contains(&line) {
            list.push(line);
        }
    }
    Ok(())
}

/// `--ulimit`: one limit of each name.
pub(in crate::commands::service) fn ulimits(spec: &mut ServiceSpec, given: &Given<'_>) -> Outcome {
    let matches = given.matches;
    let list = &mut container(spec).ulimits;
    let removed = matches.list("ulimit-rm");
    list.retain(|limit| !removed.iter().any(|text| key(text) == limit.name));
    for text in matches
        .list("ulimit")
        .iter()
        .chain(matches.list("ulimit-add"))
    {
        let limit = ulimit::parse(text).map_err(CliError::refused)?;
        list.retain(|known| known.name != limit.name);
        list.push(limit);
    }
    list.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(())
}

/// `--env` and `--env-file`: one value of each name.
pub(in crate::commands::service) fn environment(
    spec: &mut ServiceSpec,
    given: &Given<'_>,
) -> Outcome {
    let matches = given.matches;
    let list = &mut container(spec).env;
    let mut variables = Vec::new();
    for path in matches.list("env-file") {
        variables.extend(env_file::read(path).map_err(CliError::refused)?);
    }
    variables.extend_from_slice(matches.list("env"));
    for variable in variables {
        if !list.contains(&variable) {
            list.retain(|known| key(known) != key(&variable));
            list.push(variable);
        }
    }
    let removed = matches.list("env-rm");
    list.retain(|known| !removed.iter().any(|name| key(known) == name));
    for variable in matches.list("env-add") {
        // A variable keeps its place, so that the same value is the same specification.
        match list.iter_mut().find(|known| key(known) == key(variable)) {
            Some(known) => known.clone_from(variable),
            None => list.push(variable.clone()),
        }
    }
    Ok(())
}

/// `--network`, by the networks' identifiers.
pub(in crate::commands::service) fn networks(spec: &mut ServiceSpec, given: &Given<'_>) -> Outcome {
    let matches = given.matches;
    let id = |name: &String| given.networks.get(name).unwrap_or(name).clone();
    spec.gather_networks();
    let list = &mut spec.task_template.networks;
    let removed: Vec<String> = matches.list("network-rm").iter().map(id).collect();
    list.retain(|network| !removed.contains(&network.target));
    for text in matches
        .list("network")
        .iter()
        .chain(matches.list("network-add"))
    {
        let mut network = attachment::parse(text).map_err(CliError::refused)?;
        let name = network.target;
        network.target = id(&name);
        if list.iter().any(|known| known.target == network.target) {
            return Err(CliError::refused(format!(
                "service is already attached to network {name}"
            )));
        }
        list.push(network);
    }
    list.sort_by(|a, b| a.target.cmp(&b.target));
    Ok(())
}

/// `--secret`, by the names of the secrets: the commands look up the identifiers. An added file
/// replaces the one that is in its place.
pub(in crate::commands::service) fn secrets(spec: &mut ServiceSpec, given: &Given<'_>) -> Outcome {
    let removed = given.matches.list("secret-rm");
    let list = &mut container(spec).secrets;
    list.retain(|known| !removed.contains(&known.secret_name));
    for (secret_name, file) in added_files(FileKind::Secret, given.matches)? {
        list.retain(|known| !is_at(known.file.as_ref(), &file));
        list.push(SecretReference {
            file: Some(file),
            secret_name,
            ..SecretReference::default()
        });
    }
    Ok(())
}

/// `--config`, like `--secret`.
pub(in crate::commands::service) fn configs(spec: &mut ServiceSpec, given: &Given<'_>) -> Outcome {
    let removed = given.matches.list("config-rm");
    let list = &mut container(spec).configs;
    list.retain(|known| !removed.contains(&known.config_name));
    for (config_name, file) in added_files(FileKind::Config, given.matches)? {
        list.retain(|known| !is_at(known.file.as_ref(), &file));
        list.push(ConfigReference {
            file: Some(file),
            config_name,
            ..ConfigReference::default()
        });
    }
    Ok(())
}

fn is_at(known: Option<&ReferenceFile>, file: &ReferenceFile) -> bool {
    known.is_some_and(|known| known.name == file.name)
}

/// The secrets or configs that flags add, each with its file.
fn added_files(
    kind: FileKind,
    matches: &Matches,
) -> Result<Vec<(String, ReferenceFile)>, CliError> {
    let flags = match kind {
        FileKind::Secret => ["secret", "secret-add"],
        FileKind::Config => ["config", "config-add"],
    };
    let mut targets = BTreeSet::new();
    let mut added = Vec::new();
    for text in flags.iter().flat_map(|flag| matches.list(flag)) {
        let (name, file) = file::parse(kind, text).map_err(CliError::refused)?;
        if !targets.insert(file.name.clone()) {
            let kind = kind.name();
            return Err(CliError::refused(format!(
                "duplicate {kind} target for {name} not allowed"
            )));
        }
        added.push((name, file));
    }
    Ok(added)
}

/// `--generic-resource`: one number of each kind.
pub(in crate::commands::service) fn generic_resources(
    spec: &mut ServiceSpec,
    given: &Given<'_>,
) -> Outcome {
    let matches = given.matches;
    let list = &mut reservations(spec).generic_resources;
    for kind in matches.list("generic-resource-rm") {
        let before = list.len();
        list.retain(|known| known.kind() != kind);
        if list.len() == before {
            return Err(CliError::refused(format!(
                "could not find generic-resource `{kind}` to remove it"
            )));
        }
    }

    for flag in ["generic-resource", "generic-resource-add"] {
        let added = GenericResource::parse_all(matches.list(flag)).map_err(|problem| {
            CliError::refused(format!("invalid generic resource specification: {problem}"))
        })?;
        for resource in added {
            if let GenericResource::Named { kind, name } = &resource {
                return Err(CliError::refused(format!(
                    "invalid generic-resource request `{kind}={name}`, Named Generic Resources is not supported for service create or update"
                )));
            }
            list.retain(|known| known.kind() != resource.kind());
            list.push(resource.into());
        }
    }

    list.sort_by(|one, other| one.kind().cmp(other.kind()));
    Ok(())
}

/// Stands for every capability.
const ALL: &str = "ALL";
/// Empties the list that the service has.
const RESET: &str = "RESET";

/// `--cap-add` and `--cap-drop`. Adding a capability that the service drops only ends the dropping,
/// and the other way round; a capability that is both added and dropped is added.
pub(in crate::commands::service) fn capabilities(
    spec: &mut ServiceSpec,
    given: &Given<'_>,
) -> Outcome {
    let container = container(spec);
    let mut added = capabilities_of(&container.capability_add);
    let mut dropped = capabilities_of(&container.capability_drop);
    let mut to_add = capabilities_of(given.matches.list("cap-add"));
    let mut to_drop = capabilities_of(given.matches.list("cap-drop"));
    if to_add.remove(RESET) {
        added.clear();
    }
    if to_drop.remove(RESET) {
        dropped.clear();
    }
    for capability in to_drop.difference(&to_add) {
        if !added.remove(capability) {
            dropped.insert(capability.clone());
        }
    }
    for capability in to_add {
        if !dropped.remove(&capability) {
            added.insert(capability);
        }
    }
    for set in [&mut added, &mut dropped] {
        if set.contains(ALL) {
            set.retain(|capability| capability == ALL);
        }
    }
    container.capability_add = added.into_iter().collect();
    container.capability_drop = dropped.into_iter().collect();
    Ok(())
}
