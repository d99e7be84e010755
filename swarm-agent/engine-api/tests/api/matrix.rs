//! `/traffic/matrix`, over the fake's two agents: one that replies and one of an earlier release.

use serde_json::json;
use swarm_model::{
    agent_call::ReplyItem,
    matrix::{
        Counts, Coverage, DropPackets, EdgeKey, EdgeRow, MatrixQuery, Party, PartyKind, Sample,
    },
};

use crate::support::{Engine, WORKER_TEXT, refused, with_web, world::World};

/// `web` is reached from the outside, and by a service of a stack that was removed.
pub(crate) fn reply(query: &MatrixQuery) -> Vec<ReplyItem> {
    let coverage = ReplyItem::Coverage(Coverage {
        window_ms: u64::from(query.since_s) * 1000,
        recent_ms: 10_000,
        overflow: 9,
    });
    let counts = Counts {
        connections: 5,
        rtt_sum_us: 60,
        rtt: vec![0, 2],
        drops: vec![DropPackets {
            reason: "Policy".to_owned(),
            packets: 1,
        }],
        ..Counts::default()
    };
    if let Some(filter) = &query.samples_of {
        if (filter.source.as_str(), filter.port) != ("outside", Some(80)) {
            return vec![coverage];
        }
        let sample = Sample {
            start_age_ms: 10_000,
            end_age_ms: 0,
            counts,
        };
        return vec![coverage, ReplyItem::EdgeSample(sample)];
    }
    let row = |source, recent| {
        let key = EdgeKey {
            source,
            destination: Party::new(PartyKind::Service, "web"),
            protocol: 6,
            port: 80,
            is_other_ports: false,
        };
        let counts = counts.clone();
        ReplyItem::Edge(Box::new(EdgeRow {
            key,
            counts,
            recent,
        }))
    };
    let mut old = Party::new(PartyKind::Service, "shop_old");
    old.stack = "shop".into();
    let outside = Party::only(PartyKind::Outside);
    vec![
        coverage,
        row(old, counts.clone()),
        row(outside, Counts::default()),
    ]
}

#[tokio::test]
async fn the_matrix_of_a_stack_has_its_edges_and_says_what_is_missing() {
    let engine = with_web().await;
    let all = engine.get("/traffic/matrix?since=99999").await.json();
    assert_eq!(all["Window"], 3600);
    assert_eq!(all["Edges"][0]["Source"], "outside");
    assert_eq!(all["Edges"][0].get("Rate"), None);

    let shop = engine
        .get("/traffic/matrix?since=51&stack=shop")
        .await
        .json();
    let id = &engine.get("/services/web").await.json()["ID"];
    let parties = json!([
        {"Key": "service:shop_old", "Kind": "service", "Name": "shop_old", "Stack": "shop", "Removed": true},
        {"Key": "service:web", "Kind": "service", "Name": "web", "ServiceID": id},
    ]);
    let edges = json!([{
        "Source": "service:shop_old", "Destination": "service:web", "Protocol": "tcp", "Port": 80,
        "Connections": 5, "Dropped": 1,
        "Rate": {"Connections": 0.5, "Dropped": 0.1},
        "Rtt": {"Samples": 2, "Mean": 30, "P50": 37, "P90": 47, "P99": 49},
        "Drops": [{"Reason": "Policy", "Description": "not allowed by the destination's policy", "Packets": 1}],
    }]);
    assert_eq!((&shop["Parties"], &shop["Edges"]), (&parties, &edges));
    assert_eq!(
        (&shop["Window"], &shop["Overflow"]),
        (&json!(60), &json!(9))
    );
    assert_eq!(shop["Failures"][0]["Kind"], "unsupported");
    let warning = shop["Warning"].as_str().unwrap();
    assert!(warning.starts_with("no report from node "), "{warning}");
    assert!(warning.contains("\n9 packets are in no edge"), "{warning}");
}

#[tokio::test]
async fn the_history_of_an_edge_has_a_column_for_each_figure() {
    let engine = with_web().await;
    let path = "/traffic/matrix/history?since=20&source=outside&port=80";
    let history = engine.get(path).await.json();
    let time = |at: usize| history["Time"][at].as_u64().unwrap();
    assert_eq!(time(1) - time(0), 10);
    let columns = ["Connections", "Dropped", "RttP50"].map(|name| &history[name]);
    assert_eq!(json!(columns), json!([[0, 5], [0, 1], [null, 37]]));
}

#[tokio::test]
async fn invalid_requests_for_the_matrix_are_refused() {
    let engine = Engine::start(World::manager()).await;
    for (query, text) in [
        ("?since=0", "since: 0"),
        ("?since=10m", "since: 10m"),
        ("/history?port=65536", "port: 65536"),
    ] {
        let response = engine.get(&format!("/traffic/matrix{query}")).await;
        let text = format!("invalid value for {text}");
        assert_eq!(response.refusal(), refused(400, &text));
    }
    let worker = Engine::start(World::worker()).await;
    let response = worker.get("/traffic/matrix").await;
    assert_eq!(response.refusal(), refused(503, WORKER_TEXT));
}
