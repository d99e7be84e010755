//! A swarm with a service that is asleep, and one with rules by DNS name. Both features are labels,
//! whose meaning the generated samples do not cover.

use std::{fs, io, path::Path, time::Duration};

use swarm_manager_replica::snapshot_encoding::{read_store, write_store};
use swarm_model::{
    feature_level::CURRENT,
    labels::{
        policy::{Policy, Ports},
        sleep,
    },
    store::{Object, Store, Transaction},
    time::Timestamp,
    types::{Cluster, Protocol, Service, SleepPhase, SleepStatus},
};
use swarm_samples::releases;

use crate::log::{id, plain, put};

fn asleep() -> SleepStatus {
    SleepStatus {
        phase: SleepPhase::Asleep,
        serial: 9,
        after: Duration::from_mins(15),
        since: Timestamp(2_000_000_000),
        woken_at: Some(Timestamp(1_000_000_000)),
        woken_by: "192.0.2.7".into(),
        held_ports: Vec::new(),
    }
}

fn labelled(name: &str, label: &str, value: &str) -> Service {
    let mut service = plain(name);
    let labels = &mut service.spec.annotations.labels;
    labels.insert(label.into(), value.into());
    service
}

fn write(directory: &Path) -> io::Result<()> {
    let cluster = Cluster {
        id: id("swarm"),
        feature_level: CURRENT,
        ..Cluster::default()
    };
    let mut wiki = labelled("wiki", "swarm.sleep.after", "15m");
    wiki.sleep = Some(asleep());
    let rules = "api.example.com:443/tcp,*.example.org:7000/udp";
    let shop = labelled("shop", "swarm.policy.egress", rules);

    let objects = [
        Object::Cluster(cluster),
        Object::Service(wiki.into()),
        Object::Service(shop.into()),
    ];
    let transaction = Transaction {
        now: Timestamp(3_000_000_000),
        changes: objects.map(put).into(),
        author: String::new(),
    };
    let mut store = Store::new();
    store.apply(1, transaction).unwrap();

    let mut content = Vec::new();
    write_store(&store, &mut content)?;
    fs::write(directory.join("snapshot.cbor"), content)
}

fn assert_asleep(wiki: &Service) {
    assert!(wiki.is_asleep());
    assert_eq!(wiki.sleep, Some(asleep()));

    let idle_time = sleep::after(&wiki.spec.annotations.labels);
    assert_eq!(idle_time, Ok(Some(asleep().after)));
}

fn assert_rules_by_name(shop: &Service) {
    let policy = Policy::egress(&shop.spec.annotations.labels).unwrap();
    assert!(!policy.forwards_any_name());

    for (name, expected) in [
        ("api.example.com", vec![Ports::single(Protocol::Tcp, 443)]),
        ("a.b.example.org", vec![Ports::single(Protocol::Udp, 7000)]),
        ("www.example.com", vec![]),
        ("example.org", vec![]),
    ] {
        let rules = policy
            .domains()
            .filter(|(pattern, _)| pattern.matches(name));
        let ports: Vec<Ports> = rules.map(|(_, rule)| rule.ports).collect();
        assert_eq!(ports, expected, "{name}");
    }
}

#[test]
fn the_services_of_every_release_stay_asleep_and_keep_their_rules_by_name() {
    for release in releases("sleep-and-names", write).unwrap() {
        let snapshot = fs::read(release.join("snapshot.cbor")).unwrap();
        let store = read_store(snapshot.as_slice()).unwrap();

        assert_asleep(store.service(&id("wiki")).unwrap());
        assert_rules_by_name(store.service(&id("shop")).unwrap());
    }
}
