//! The routes of the cluster: `/swarm`, `/nodes`, `/services`, `/tasks`, `/secrets`, `/configs`,
//! `/traffic`, users and the homes of volumes.

mod all_nodes;
pub(super) mod cluster;
mod nodes;
mod secrets_configs;
pub(super) mod services;
mod tasks;
mod traffic;
mod users;
mod volumes;

use swarm_api::{
    swarm::{
        cluster::DATA_PATH_PORT_PATH,
        extensions::{
            backup::{BACKUP_PATH, RESTORE_PATH},
            containers::PATH as CONTAINERS_PATH,
            off_site as backups,
            plan::{APPLY_PATH, PATH as PLAN_PATH},
            problem::{PATH as PROBLEMS_PATH, STATUS_PATH},
            rebalance, release,
            stats::PATH as STATS_PATH,
            user, volume_home,
        },
        node, secret_config, service,
    },
    traffic as api_traffic,
};
use swarm_model::types::FileKind;

use self::{
    cluster::{backup, off_site, problems},
    nodes::{containers, import, stats},
    services::{plan, releases},
    traffic::{capture, matrix, network_test, node_reports},
};
use crate::access::{
    Audit::{Changes, Discloses, Reads},
    Permission::{self, Admin, Redacted, RedactedUnlessOwn, Release, ReleaseRedacted, View},
    Routes, Subject, shapes,
};

const SERVICE: Permission = RedactedUnlessOwn(&shapes::SERVICE, "ID");
const TASK: Permission = RedactedUnlessOwn(&shapes::TASK, "ServiceID");
const FILE: Permission = ReleaseRedacted(&shapes::FILE);

#[rustfmt::skip]
pub(super) fn routes() -> Routes {
    Routes::default()
        .get(api_traffic::CONNECTIONS, View, Reads(Subject::Traffic), node_reports::connections)
        .get(api_traffic::SERVICES, View, Reads(Subject::Traffic), node_reports::services)
        .get(api_traffic::DROPS, View, Reads(Subject::Traffic), node_reports::drops)
        .get(api_traffic::POLICY, View, Reads(Subject::Traffic), node_reports::policy)
        .get(api_traffic::matrix::PATH, View, Reads(Subject::Traffic), matrix::edges)
        .get(api_traffic::matrix::HISTORY_PATH, View, Reads(Subject::Traffic), matrix::history)
        .get(api_traffic::capture::PATH, Admin, Discloses(Subject::Service), capture::start)
        .post(api_traffic::VERIFY, Admin, Changes(Subject::Traffic), node_reports::verify)
        .get(api_traffic::TEST, View, Reads(Subject::Traffic), network_test::last)
        .post(api_traffic::TEST, Admin, Changes(Subject::Traffic), network_test::of_swarm)
        .post(api_traffic::TEST_NODE, Admin, Changes(Subject::Traffic), network_test::of_node)
        .get(PROBLEMS_PATH, View, Reads(Subject::Swarm), problems::list)
        .get(STATUS_PATH, View, Reads(Subject::Swarm), problems::status)
        .get(STATS_PATH, View, Reads(Subject::Swarm), stats::stats)
        .get(CONTAINERS_PATH, View, Reads(Subject::Container), containers::list)
        .get("/swarm", Admin, Discloses(Subject::Swarm), cluster::inspect)
        .post("/swarm/init", Admin, Changes(Subject::Swarm), cluster::init)
        .post("/swarm/join", Admin, Changes(Subject::Swarm), cluster::join)
        .post("/swarm/leave", Admin, Changes(Subject::Swarm), cluster::leave)
        .post("/swarm/update", Admin, Changes(Subject::Swarm), cluster::update)
        .post(DATA_PATH_PORT_PATH, Admin, Changes(Subject::Swarm), cluster::data_path_port)
        .get("/swarm/unlockkey", Admin, Discloses(Subject::Swarm), cluster::unlock_key)
        .post("/swarm/unlock", Admin, Changes(Subject::Swarm), cluster::unlock)
        .post(BACKUP_PATH, Admin, Discloses(Subject::Swarm), backup::backup)
        .post(RESTORE_PATH, Admin, Changes(Subject::Swarm), backup::restore)
        .get(user::PATH, Admin, Reads(Subject::User), users::list)
        .post(user::PATH, Admin, Changes(Subject::User), users::create)
        .delete(&format!("{}/{{name}}", user::PATH), Admin, Changes(Subject::User), users::remove)
        .post(&user::renewal_path("{name}"), Admin, Changes(Subject::User), users::renew)
        .post(&user::update_path("{name}"), Admin, Changes(Subject::User), users::update)
        .merge(object_routes())
        .merge(off_site_routes())
        .merge(file_routes(FileKind::Secret))
        .merge(file_routes(FileKind::Config))
}

#[rustfmt::skip]
fn off_site_routes() -> Routes {
    let of_volume = |action| volume_home::path(&format!("{{name}}/{action}"));
    Routes::default()
        .get(backups::PATH, Admin, Reads(Subject::Swarm), off_site::report)
        .post(backups::RUN_PATH, Admin, Changes(Subject::Swarm), off_site::run)
        .post(backups::RECOVER_PATH, Admin, Changes(Subject::Swarm), backup::recover)
        .post(backups::RESUME_PATH, Admin, Changes(Subject::Swarm), off_site::resume)
        .post(backups::FINISH_PATH, Admin, Changes(Subject::Swarm), off_site::finish)
        .get(&of_volume("snapshots"), Admin, Reads(Subject::Volume), off_site::snapshots)
        .post(&of_volume("restore"), Admin, Changes(Subject::Volume), off_site::restore)
}

#[rustfmt::skip]
fn object_routes() -> Routes {
    Routes::default()
        .get("/nodes", Redacted(&shapes::NODE), Reads(Subject::Node), nodes::list)
        .get("/nodes/{id}", Redacted(&shapes::NODE), Reads(Subject::Node), nodes::inspect)
        .delete("/nodes/{id}", Admin, Changes(Subject::Node), nodes::remove)
        .post("/nodes/{id}/update", Admin, Changes(Subject::Node), nodes::update)
        .post(&node::import_path("{id}"), Admin, Changes(Subject::Node), import::step)
        .get("/services", SERVICE, Reads(Subject::Service), services::list)
        .post("/services/create", Admin, Changes(Subject::Service), services::create)
        .post(service::PREVIEW_PATH, Admin, Reads(Subject::Service), services::preview)
        .post(PLAN_PATH, Release, Discloses(Subject::Service), plan::plan)
        .post(APPLY_PATH, Release, Changes(Subject::Service), plan::apply)
        .get(release::PATH, View, Reads(Subject::Service), releases::list)
        .post(release::OPEN_PATH, Release, Changes(Subject::Service), releases::open)
        .post(release::CLOSE_PATH, Release, Changes(Subject::Service), releases::close)
        .post(release::ROLLBACK_PATH, Admin, Changes(Subject::Service), releases::roll_back)
        .post(rebalance::PATH, Admin, Changes(Subject::Service), services::rebalance)
        .post(&swarm_api::swarm::sleep::wake_path("{id}"), Admin, Changes(Subject::Service), services::wake)
        .get("/services/{id}", SERVICE, Reads(Subject::Service), services::inspect)
        .delete("/services/{id}", Admin, Changes(Subject::Service), services::remove)
        .post("/services/{id}/update", Release, Changes(Subject::Service), services::update)
        .post(
            &service::check_path("{id}"),
            Release, Reads(Subject::Service), services::check_update,
        )
        .get("/services/{id}/logs", Release, Discloses(Subject::Service), services::logs)
        .get("/tasks", TASK, Reads(Subject::Task), tasks::list)
        .get("/tasks/{id}", TASK, Reads(Subject::Task), tasks::inspect)
        .get("/tasks/{id}/logs", Release, Discloses(Subject::Task), tasks::logs)
        .get(volume_home::PATH, View, Reads(Subject::Volume), volumes::list)
        .get(&volume_home::path("{name}"), Admin, Reads(Subject::Volume), volumes::inspect)
        .post(
            &volume_home::path("{name}/move"),
            Admin, Changes(Subject::Volume), volumes::begin_move,
        )
        .delete(&volume_home::path("{name}/move"), Admin, Changes(Subject::Volume), volumes::cancel)
        .post(&volume_home::path("{name}/sync"), Admin, Changes(Subject::Volume), volumes::sync)
        .post(&volume_home::path("{name}/adopt"), Admin, Changes(Subject::Volume), volumes::adopt)
        .delete(&volume_home::path("{name}/adopt"), Admin, Changes(Subject::Volume), volumes::unpin)
}

#[rustfmt::skip]
fn file_routes(kind: FileKind) -> Routes {
    let (path, subject) = (secret_config::path(kind), Subject::File(kind));
    let (one, rotation) = (format!("{path}/{{id}}"), secret_config::rotation_path(kind, "{id}"));
    let read = match kind {
        FileKind::Secret => Reads(subject),
        FileKind::Config => Discloses(subject),
    };
    Routes::default()
        .get(path, FILE, read, secrets_configs::list)
        .post(&format!("{path}/create"), Admin, Changes(subject), secrets_configs::create)
        .get(&one, FILE, read, secrets_configs::inspect)
        .delete(&one, Admin, Changes(subject), secrets_configs::remove)
        .post(&format!("{one}/update"), Release, Changes(subject), secrets_configs::update)
        .post(&rotation, Admin, Changes(subject), secrets_configs::rotate)
        .extension(kind)
}
