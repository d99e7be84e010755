//! Reads both swarms and their nodes. Changes nothing.

use std::collections::BTreeMap;
use std::path::Path;

use futures_util::{StreamExt as _, stream};
use serde_json::Value;
use swarm_api::network::{NetworkResource, local};
use swarm_api::swarm::extensions::volume_home::{self, VolumeHome, VolumeHomes};
use swarm_api::swarm::{node::Node, secret_config::path, service::Service};
use swarm_model::types::FileKind;

use super::nodes::{self, CONCURRENT_CALLS};
use super::raft::{self, Values};
use crate::{
    client::{Client, decode, filters},
    error::CliError,
    import::{Engine, Host, World, wanted_data},
};

/// The client of this host's dockerd, and all that the plan needs.
pub(super) async fn world(client: &Client) -> Result<(Client, World), CliError> {
    let own = engine(client).await?;
    let info: Value = client.get("/info", &[]).await?;
    let here = info["Swarm"]["NodeID"].as_str().unwrap_or_default();
    let survey = nodes::survey(client, here, &(Vec::new(), Vec::new())).await;
    let survey = survey.map_err(|error| {
        CliError::refused(format!(
            "{error}\nRun the import on a manager of both swarms."
        ))
    })?;
    let docker = Client::new(&format!("unix://{}", survey.docker_socket))?;
    let mut world = World {
        docker: engine(&docker).await.map_err(of_docker)?,
        own,
        homes: homes(client).await?,
        ..World::default()
    };
    add_predefined_networks(&docker, &mut world.docker).await?;
    // The names of some volumes are known only from the containers of the first survey.
    survey_nodes(client, &mut world, here, &(Vec::new(), Vec::new())).await?;
    let wanted = wanted_data(&world);
    survey_nodes(client, &mut world, here, &wanted).await?;
    Ok((docker, world))
}

pub(super) async fn homes(client: &Client) -> Result<Vec<VolumeHome>, CliError> {
    let homes: VolumeHomes = client.get(volume_home::PATH, &[]).await?;
    Ok(homes.volumes)
}

/// Says which of the two engines has failed.
pub(super) fn of_docker(error: CliError) -> CliError {
    if let CliError::Unreachable { host } | CliError::Forbidden { host } = &error {
        return CliError::refused(format!(
            "cannot connect to dockerd at {host}; an import needs root"
        ));
    }
    CliError::Target {
        target: "dockerd".to_owned(),
        source: Box::new(error),
    }
}

pub(super) async fn engine(client: &Client) -> Result<Engine, CliError> {
    let swarm: Value = client.get("/swarm", &[]).await?;
    let text = client.get_text("/services", &[]).await?;
    let raw: Vec<Value> = decode("GET /services", &text)?;
    let services: Vec<Service> = decode("GET /services", &text)?;
    let specs = raw.into_iter().map(|mut service| service["Spec"].take());
    let of_swarm = filters([("scope", "swarm")]);
    Ok(Engine {
        nodes: client.get("/nodes", &[]).await?,
        networks: client.get("/networks", &[("filters", &of_swarm)]).await?,
        secrets: client.get(path(FileKind::Secret), &[]).await?,
        configs: client.get(path(FileKind::Config), &[]).await?,
        services: services.into_iter().zip(specs).collect(),
        tasks: client.get("/tasks", &[]).await?,
        has_autolock: swarm["Spec"]["EncryptionConfig"]["AutoLockManagers"] == true,
    })
}

/// Services refer to `host` and `bridge` by IDs that the list of networks does not have.
async fn add_predefined_networks(client: &Client, docker: &mut Engine) -> Result<(), CliError> {
    let targets = docker
        .services
        .iter()
        .flat_map(|(it, _)| it.spec.network_targets());
    for target in targets.map(str::to_owned).collect::<Vec<_>>() {
        if docker.network(&target).is_none() {
            let route = format!("/networks/{target}");
            match client
                .get::<NetworkResource>(&route, &[("scope", "swarm")])
                .await
            {
                Ok(found) if local::find(&found.name).is_some() => docker.networks.push(found),
                Err(error) if !error.is_not_found() => return Err(of_docker(error)),
                Ok(_) | Err(_) => {} // the plan refuses the service
            }
        }
    }
    Ok(())
}

/// A node that cannot be surveyed is left out, unless it is this one or has replied before.
async fn survey_nodes(
    client: &Client,
    world: &mut World,
    here: &str,
    wanted: &(Vec<String>, Vec<String>),
) -> Result<(), CliError> {
    let calls = stream::iter(&world.own.nodes)
        .map(async |node: &Node| (node, nodes::survey(client, &node.id, wanted).await));
    let replies: Vec<_> = calls.buffered(CONCURRENT_CALLS).collect().await;
    let (mut hosts, mut absent) = (Vec::new(), BTreeMap::new());
    for (node, reply) in replies {
        let (id, name) = (node.id.clone(), node.description.hostname.clone());
        let is_member = |id: &str| world.docker.nodes.iter().any(|it| it.id == id);
        let why = match reply {
            Ok(survey) if is_member(&survey.docker_node) => {
                hosts.push(Host { id, name, survey });
                continue;
            }
            Ok(_) => "its dockerd is not in Docker's swarm".to_owned(),
            Err(error) => error.to_string(),
        };
        if id == here || world.hosts.iter().any(|host| host.id == id) {
            return Err(CliError::refused(format!("node {name}: {why}")));
        }
        absent.insert(name, why);
    }
    hosts.sort_by_key(|host| (host.id != here, host.name.clone()));
    (world.hosts, world.absent) = (hosts, absent);
    Ok(())
}

/// Must follow [`world`], so that the files are at least as new as the API's lists.
pub(super) async fn values(docker: &Client, world: &World) -> Result<Values, CliError> {
    let key: Value = docker
        .get("/swarm/unlockkey", &[])
        .await
        .map_err(of_docker)?;
    let root = world
        .hosts
        .first()
        .map_or("", |host| &host.survey.docker_root);
    let directory = Path::new(root).join("swarm");
    let read = || {
        let values = raft::read(&directory, key["UnlockKey"].as_str().unwrap_or_default());
        let values = values.map_err(|error: raft::Error| error.to_string())?;
        let secrets = world
            .docker
            .secrets
            .iter()
            .filter(|it| !values.secrets.contains_key(&it.id));
        let services = world
            .docker
            .services
            .iter()
            .filter(|it| !values.logins.contains_key(&it.0.id));
        let missing = secrets
            .map(|it| &it.spec.name)
            .chain(services.map(|it| &it.0.spec.name))
            .next();
        match missing {
            Some(name) => Err(format!(
                "{} is damaged or behind: it lacks {name}",
                directory.display()
            )),
            None => Ok(values),
        }
    };
    // dockerd may have been writing, or replacing a snapshot.
    let values = read().or_else(|_| read());
    values.map_err(|why| CliError::refused(format!("cannot read Docker's secrets: {why}")))
}
