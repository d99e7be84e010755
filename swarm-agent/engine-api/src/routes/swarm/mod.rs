//! The routes of the cluster: `/swarm`, `/nodes`, `/services`, `/tasks`, `/secrets`, `/configs`,
//! `/traffic`, users and the homes of volumes.

mod all_nodes;
mod backup;
mod cluster;
mod import;
pub(super) mod local_images;
mod matrix;
mod network_test;
mod node_reports;
mod nodes;
mod problems;
mod secrets_configs;
mod services;
mod stats;
mod tasks;
mod users;
mod volumes;

use swarm_api::{
    swarm::{
        cluster::DATA_PATH_PORT_PATH,
        extensions::{
            backup::{BACKUP_PATH, RESTORE_PATH},
            problem::PATH as PROBLEMS_PATH,
            rebalance,
            stats::PATH as STATS_PATH,
            user, volume_home,
        },
        node, secret_config, service,
    },
    traffic as api_traffic,
};
use swarm_model::types::FileKind;

use crate::access::{
    Permission::{self, Admin, Redacted, RedactedUnlessOwn, Release, View},
    Routes, shapes,
};

const SERVICE: Permission = RedactedUnlessOwn(&shapes::SERVICE, "ID");
const TASK: Permission = RedactedUnlessOwn(&shapes::TASK, "ServiceID");

pub(super) fn routes() -> Routes {
    Routes::default()
        .get(api_traffic::CONNECTIONS, View, node_reports::connections)
        .get(api_traffic::SERVICES, View, node_reports::services)
        .get(api_traffic::DROPS, View, node_reports::drops)
        .get(api_traffic::POLICY, View, node_reports::policy)
        .get(api_traffic::matrix::PATH, View, matrix::edges)
        .get(api_traffic::matrix::HISTORY_PATH, View, matrix::history)
        .post(api_traffic::VERIFY, Admin, node_reports::verify)
        .get(api_traffic::TEST, View, network_test::last)
        .post(api_traffic::TEST, Admin, network_test::of_swarm)
        .post(api_traffic::TEST_NODE, Admin, network_test::of_node)
        .get(PROBLEMS_PATH, View, problems::list)
        .get(STATS_PATH, View, stats::stats)
        .get("/swarm", Admin, cluster::inspect)
        .post("/swarm/init", Admin, cluster::init)
        .post("/swarm/join", Admin, cluster::join)
        .post("/swarm/leave", Admin, cluster::leave)
        .post("/swarm/update", Admin, cluster::update)
        .post(DATA_PATH_PORT_PATH, Admin, cluster::data_path_port)
        .get("/swarm/unlockkey", Admin, cluster::unlock_key)
        .post("/swarm/unlock", Admin, cluster::unlock)
        .post(BACKUP_PATH, Admin, backup::backup)
        .post(RESTORE_PATH, Admin, backup::restore)
        .get(user::PATH, Admin, users::list)
        .post(user::PATH, Admin, users::create)
        .delete(&format!("{}/{{name}}", user::PATH), Admin, users::remove)
        .merge(object_routes())
        .merge(file_routes(FileKind::Secret))
        .merge(file_routes(FileKind::Config))
}

fn object_routes() -> Routes {
    Routes::default()
        .get("/nodes", Redacted(&shapes::NODE), nodes::list)
        .get("/nodes/{id}", Redacted(&shapes::NODE), nodes::inspect)
        .delete("/nodes/{id}", Admin, nodes::remove)
        .post("/nodes/{id}/update", Admin, nodes::update)
        .post(&node::import_path("{id}"), Admin, import::step)
        .get("/services", SERVICE, services::list)
        .post("/services/create", Admin, services::create)
        .post(service::PREVIEW_PATH, Admin, services::preview)
        .post(rebalance::PATH, Admin, services::rebalance)
        .get("/services/{id}", SERVICE, services::inspect)
        .delete("/services/{id}", Admin, services::remove)
        .post("/services/{id}/update", Release, services::update)
        .get("/services/{id}/logs", Admin, services::logs)
        .get("/tasks", TASK, tasks::list)
        .get("/tasks/{id}", TASK, tasks::inspect)
        .get("/tasks/{id}/logs", Admin, tasks::logs)
        .get(volume_home::PATH, View, volumes::list)
        .get(&volume_home::path("{name}"), Admin, volumes::inspect)
        .post(
            &volume_home::path("{name}/move"),
            Admin,
            volumes::begin_move,
        )
        .delete(&volume_home::path("{name}/move"), Admin, volumes::cancel)
        .post(&volume_home::path("{name}/adopt"), Admin, volumes::adopt)
        .delete(&volume_home::path("{name}/adopt"), Admin, volumes::unpin)
}

fn file_routes(kind: FileKind) -> Routes {
    let path = secret_config::path(kind);
    Routes::default()
        .get(path, Admin, secrets_configs::list)
        .post(&format!("{path}/create"), Admin, secrets_configs::create)
        .get(&format!("{path}/{{id}}"), Admin, secrets_configs::inspect)
        .delete(&format!("{path}/{{id}}"), Admin, secrets_configs::remove)
        .post(
            &format!("{path}/{{id}}/update"),
            Admin,
            secrets_configs::update,
        )
        .post(
            &secret_config::rotation_path(kind, "{id}"),
            Admin,
            secrets_configs::rotate,
        )
        .extension(kind)
}
