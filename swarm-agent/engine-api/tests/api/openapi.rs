//! `docs/openapi.json` has our own routes, and their bodies as they are.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use swarm_agent_engine_api::list_routes;
use swarm_api::{
    bans::{BanInfo, BanList, BanRequest, BansChanged},
    swarm::{
        extensions::{
            bundle::DiagnosticBundle,
            containers::StandaloneContainer,
            page::{PageLink, PageLinkRequest, PageLogin, PageSession, SESSION_PATH},
            plan::{Plan, PlanRefusal, PlanStep},
            problem::{ManagerSummary, Problem, Problems, Status, StatusCounts},
            rebalance::{PlannedMove, RebalancePlan, RebalanceRequest, StayingService},
            release::{Release, ReleaseChange, ReleaseMark, RollbackRequest},
            stack::{StackReply, StackUpload},
            stats::{NodeUsage, ServiceUsage, TaskUsage},
            user::{UserCreated, UserInfo, UserRenewal, UserRequest, UserUpdate},
            volume_home::{VolumeCopy, VolumeHome, VolumeHomes, VolumeMove, VolumeStandby},
        },
        secret_config::{FileContent, FileRotation, RotatedService},
        service::{PlacedTasks, RefusedNodes, ServicePreview},
    },
    traffic::{
        Connection, DropReport, Failure, LastNetworkTest, MapDifference, NetworkProblem,
        NetworkTestReport, PolicyTraffic, ProbeResult, ServiceTraffic, UntestedNode, Verification,
        matrix::{Edge, EdgeDrop, EdgeVerdict, Party, Rtt},
    },
};

/// What our own paths begin with.
const OWN: [&str; 5] = [
    "/swarm.v1/",
    "/traffic/",
    "/swarm/backup",
    "/swarm/restore",
    "/tasks/{id}/exec",
];

fn file() -> Value {
    serde_json::from_str(include_str!("../../../../docs/openapi.json")).unwrap()
}

#[test]
fn the_file_has_every_route_of_our_own_and_no_other() {
    let own = list_routes().into_iter();
    let own = own.filter(|route| OWN.iter().any(|start| route.path.starts_with(start)));
    let own = own.map(|route| (route.path, route.method.as_str().to_lowercase()));
    // Only the page's port has these, before the router.
    let own = own.chain(["post", "get", "delete"].map(|it| (SESSION_PATH.into(), it.into())));
    let file = file();
    let described = file["paths"].as_object().unwrap().iter();
    let described = described.flat_map(|(path, methods)| {
        let methods = methods.as_object().unwrap().keys();
        methods.map(|method| (path.clone(), method.clone()))
    });
    assert_eq!(
        described.collect::<BTreeSet<_>>(),
        own.collect::<BTreeSet<_>>()
    );
}

/// Compares values in which every member is set with the schema of their type.
fn check<T: Serialize + DeserializeOwned>(name: &str, schema: &Value) {
    for sample in swarm_samples::samples::<T>().unwrap() {
        let sample = json!(sample);
        let members: BTreeMap<_, _> = sample.as_object().unwrap().iter().collect();
        let properties: BTreeMap<_, _> = schema["properties"].as_object().unwrap().iter().collect();
        assert!(members.keys().eq(properties.keys()), "{name}: {sample}");
        for (member, value) in members {
            let property = properties[member];
            let kind = match value {
                Value::Null => "null",
                Value::Bool(_) => "boolean",
                Value::Number(_) => "integer",
                Value::String(_) => "string",
                Value::Array(_) => "array",
                Value::Object(_) => "object",
            };
            // An object has a schema of its own, and `null` comes last among several types.
            let described = property["type"]
                .as_str()
                .or_else(|| property["type"][0].as_str());
            assert_eq!(described.unwrap_or("object"), kind, "{name}.{member}");
            let words = property["enum"].as_array();
            assert!(words.is_none_or(|it| it.contains(value)), "{name}.{member}");
        }
    }
}

#[test]
fn every_schema_has_the_members_of_its_type() {
    let mut file = file();
    let schemas = file["components"]["schemas"].as_object_mut().unwrap();
    macro_rules! check_all {
        ($($name:ident)+) => {$(
            check::<$name>(stringify!($name), &schemas.remove(stringify!($name)).unwrap());
        )+};
    }
    check_all!(
        DiagnosticBundle Edge EdgeDrop EdgeVerdict Party Rtt
        LastNetworkTest NodeUsage Problem Problems ServiceUsage TaskUsage
        ManagerSummary Status StatusCounts
        FileContent FileRotation RotatedService
        Plan PlanRefusal PlanStep StackReply StackUpload
        Release ReleaseChange ReleaseMark RollbackRequest
        PlannedMove RebalancePlan RebalanceRequest StayingService
        PageLink PageLinkRequest PageLogin PageSession StandaloneContainer
        BanInfo BanList BanRequest BansChanged Connection DropReport Failure MapDifference
        NetworkProblem NetworkTestReport PlacedTasks PolicyTraffic ProbeResult RefusedNodes
        ServicePreview ServiceTraffic UntestedNode UserCreated UserInfo UserRequest Verification
        UserRenewal UserUpdate VolumeCopy VolumeHome VolumeHomes VolumeMove VolumeStandby
    );
    assert_eq!(schemas.keys().next(), None);
}
