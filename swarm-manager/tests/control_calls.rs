//! The properties that the table of control calls gives to each of its rows.

use futures::StreamExt as _;
use swarm_api::system::events::AUTHOR;
use swarm_model::types::{FileKind, FileSpec};
use swarm_proto::{Wire as _, tls, wire};

use crate::host::{
    Host,
    fixtures::{service, slow_heartbeats, three},
    within,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_write_through_a_follower_names_its_author() {
    let [_leader, follower, _third] = three().await;
    let control = follower.control().on_behalf_of(Some("jo"));
    let events = control.watch(false).await.unwrap();
    let mut secret = FileSpec::default();
    secret.annotations.name = "key".to_owned();
    secret.data = b"content".to_vec().into();

    control.create_service(&service("web", 0)).await.unwrap();
    control.remove_service("web").await.unwrap();
    control
        .create_file(FileKind::Secret, &secret)
        .await
        .unwrap();
    control.remove_file(FileKind::Secret, "key").await.unwrap();

    let authored = events.filter_map(async |event| {
        let author = event.attributes.get(AUTHOR)?;
        (author == "jo").then(|| format!("{} {}", event.action, event.kind))
    });
    let authored: Vec<String> = within("the events", authored.take(4).collect()).await;
    let expected = [
        "create service",
        "remove service",
        "create secret",
        "remove secret",
    ];
    assert_eq!(authored, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_without_its_specification_is_refused_and_changes_nothing() {
    let host = Host::start().await;
    host.try_init(slow_heartbeats()).await.unwrap();
    let before = host.control().nodes().await.unwrap().remove(0);
    let request = wire::UpdateNodeRequest {
        id: before.id.to_wire(),
        version: before.meta.version.to_wire(),
        spec: None,
    };

    let mut client = wire::control_client::ControlClient::new(tls::unix(&host.socket()));
    let refusal = client.update_node(request).await.unwrap_err();

    assert_eq!(refusal.code(), tonic::Code::InvalidArgument);
    assert_eq!(
        refusal.message(),
        "spec: a value is missing or of an unknown kind"
    );
    let after = host.control().nodes().await.unwrap().remove(0);
    assert_eq!(after.spec, before.spec);
}
