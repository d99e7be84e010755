//! Tests of how containers are shown.

use swarm_core::model::NodeNetwork;

use super::*;
use crate::version::V1_52;

#[test]
fn a_container_shows_the_network_of_its_node_that_it_uses() {
    for (network, name) in [
        (NodeNetwork::Bridge, "bridge"),
        (NodeNetwork::Host, "host"),
        (NodeNetwork::None, "none"),
    ] {
        let container = Container {
            node_network: network,
            ..Container::default()
        };
        let shown = inspect(&container, V1_52);
        assert_eq!(shown["HostConfig"]["NetworkMode"], name);
        assert!(
            shown["NetworkSettings"]["Networks"][name].is_object(),
            "{shown}"
        );
        let listed = ContainerSummary::from_container(&container, Timestamp(1));
        assert_eq!(listed.host_config.network_mode, name);
    }
}

#[test]
fn the_settings_of_a_service_are_those_of_its_container() {
    let mut container = Container::default();
    container.spec.capability_add = vec![String::from("CAP_NET_ADMIN")];
    container.spec.hosts = vec![String::from("1.2.3.4 db database")];
    container.resources.limits.memory_bytes = 5 << 20;
    let shown = &inspect(&container, V1_52)["HostConfig"];
    assert_eq!(shown["CapAdd"], json!(["CAP_NET_ADMIN"]));
    assert_eq!(shown["CapDrop"], Value::Null);
    assert_eq!(shown["ExtraHosts"], json!(["db:1.2.3.4"]));
    assert_eq!(shown["Memory"], 5 << 20);
}

#[test]
fn version_1_52_has_no_legacy_fields() {
    let container = Container::default();
    for (version, has_them) in [(crate::version::DEFAULT, true), (V1_52, false)] {
        let shown = inspect(&container, version);
        let found = ["/NetworkSettings/IPAddress", "/Config/OnBuild"]
            .map(|path| shown.pointer(path).is_some());
        assert_eq!(found, [has_them; 2], "{version}");
    }
}
