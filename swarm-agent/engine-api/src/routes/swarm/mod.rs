//! The routes of the cluster: `/swarm`, `/nodes`, `/services`, `/tasks`, `/secrets`, `/configs`,
//! `/traffic` and the homes of volumes.

mod backup;
mod cluster;
mod import;
pub(super) mod local_images;
mod network_test;
mod node_reports;
mod nodes;
mod secrets_configs;
mod services;
mod tasks;
mod volumes;

use axum::{
    Extension, Router,
    routing::{get, post},
};
use swarm_api::{
    swarm::{
        backup::{BACKUP_PATH, RESTORE_PATH},
        cluster::DATA_PATH_PORT_PATH,
        node, secret_config, service, volume_home,
    },
    traffic as api_traffic,
};
use swarm_core::model::FileKind;

use crate::Api;

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route(api_traffic::CONNECTIONS, get(node_reports::connections))
        .route(api_traffic::SERVICES, get(node_reports::services))
        .route(api_traffic::DROPS, get(node_reports::drops))
        .route(api_traffic::POLICY, get(node_reports::policy))
        .route(api_traffic::VERIFY, post(node_reports::verify))
        .route(api_traffic::TEST, post(network_test::of_swarm))
        .route(api_traffic::TEST_NODE, post(network_test::of_node))
        .route("/swarm", get(cluster::inspect))
        .route("/swarm/init", post(cluster::init))
        .route("/swarm/join", post(cluster::join))
        .route("/swarm/leave", post(cluster::leave))
        .route("/swarm/update", post(cluster::update))
        .route(DATA_PATH_PORT_PATH, post(cluster::data_path_port))
        .route("/swarm/unlockkey", get(cluster::unlock_key))
        .route("/swarm/unlock", post(cluster::unlock))
        .route(BACKUP_PATH, post(backup::backup))
        .route(RESTORE_PATH, post(backup::restore))
        .merge(object_routes())
        .merge(file_routes(FileKind::Secret))
        .merge(file_routes(FileKind::Config))
}

fn object_routes() -> Router<Api> {
    Router::new()
        .route("/nodes", get(nodes::list))
        .route("/nodes/{id}", get(nodes::inspect).delete(nodes::remove))
        .route("/nodes/{id}/update", post(nodes::update))
        .route(&node::import_path("{id}"), post(import::step))
        .route("/services", get(services::list))
        .route("/services/create", post(services::create))
        .route(service::PREVIEW_PATH, post(services::preview))
        .route(
            "/services/{id}",
            get(services::inspect).delete(services::remove),
        )
        .route("/services/{id}/update", post(services::update))
        .route("/services/{id}/logs", get(services::logs))
        .route("/tasks", get(tasks::list))
        .route("/tasks/{id}", get(tasks::inspect))
        .route("/tasks/{id}/logs", get(tasks::logs))
        .route(volume_home::PATH, get(volumes::list))
        .route(&volume_home::path("{name}"), get(volumes::inspect))
        .route(
            &volume_home::path("{name}/move"),
            post(volumes::begin_move).delete(volumes::cancel),
        )
        .route(
            &volume_home::path("{name}/adopt"),
            post(volumes::adopt).delete(volumes::unpin),
        )
}

fn file_routes(kind: FileKind) -> Router<Api> {
    let path = secret_config::path(kind);
    Router::new()
        .route(path, get(secrets_configs::list))
        .route(&format!("{path}/create"), post(secrets_configs::create))
        .route(
            &format!("{path}/{{id}}"),
            get(secrets_configs::inspect).delete(secrets_configs::remove),
        )
        .route(
            &format!("{path}/{{id}}/update"),
            post(secrets_configs::update),
        )
        .route_layer(Extension(kind))
}
