use swarm_abi::{Addr, maps::PARTY_OUTSIDE};

use self::SleepPhase::{Asleep, Awake, Draining, Failed, Waking};
use super::*;
use crate::fixtures::id;

const SECOND: Duration = Duration::from_secs(1);

fn web() -> ServiceId {
    id("web")
}

fn set(phase: SleepPhase, serial: u64) -> Assignments {
    let item = Assignment::Service(ServiceInfo {
        id: web(),
        name: "web".into(),
        sleep: Some(SleepStatus {
            phase,
            serial,
            after: 100 * SECOND,
            ..SleepStatus::default()
        }),
        ..ServiceInfo::default()
    });
    [(key_of(&item), item)].into()
}

fn watching(phase: SleepPhase) -> SleepWatch {
    let mut watch = SleepWatch::default();
    watch.follow(&set(phase, 1));
    watch
}

/// The serial of the report that is due, and whether it says that the service is in use.
fn look(watch: &mut SleepWatch, second: u32, traffic: Option<u32>) -> Option<(u64, bool)> {
    let found = Use {
        last_traffic: traffic.map(|it| it * SECOND),
        ..Use::default()
    };
    let id = watch.due(second * SECOND).pop()?;
    let report = watch.report(&id, found, second * SECOND)?;
    Some((report.serial, report.is_active))
}

#[test]
fn a_node_reports_at_each_interval_at_each_phase_and_when_it_loses_the_service() {
    let mut watch = watching(Awake);
    assert_eq!(look(&mut watch, 0, None), Some((1, false)));
    assert_eq!(look(&mut watch, 9, Some(5)), None);
    assert_eq!(watch.next(9 * SECOND), Some(10 * SECOND));
    assert_eq!(look(&mut watch, 10, Some(5)), Some((1, true)));
    assert_eq!(look(&mut watch, 20, Some(5)), Some((1, false)));
    watch.follow(&set(Draining, 2));
    assert_eq!(look(&mut watch, 21, Some(5)), Some((2, false)));
    assert_eq!(watch.restart(), []);
    assert_eq!(look(&mut watch, 22, Some(5)), Some((2, true)));
    watch.follow(&Assignments::new());
    assert_eq!(look(&mut watch, 23, Some(23)), Some((2, true)));
    assert_eq!(watch.next(23 * SECOND), None);
    assert_eq!(watching(Asleep).next(SECOND), None);
}

#[test]
fn only_a_change_of_the_service_itself_ends_its_watch() {
    type Change = fn(&mut ServiceInfo);
    let changes: [(Change, bool); 3] = [
        (|it| (it.id, it.sleep) = (id("other"), None), true),
        (|it| it.removed = true, false),
        (|it| it.sleep = None, false),
    ];
    for (change, is_watched) in changes {
        let (mut watch, mut set) = (watching(Asleep), set(Asleep, 1));
        let mut service = services(&set).next().unwrap().clone();
        change(&mut service);
        let item = Assignment::Service(service);
        set.insert(key_of(&item), item);
        watch.follow(&set);
        assert_eq!(watch.hold(&web(), "client", SECOND).is_some(), is_watched);
    }
}

#[test]
fn a_request_names_its_client_and_is_repeated_in_a_new_session() {
    let (mut watch, set) = (watching(Asleep), set(Asleep, 1));
    let service = party::of_service(&web());
    let mut client = |service, client| {
        let addr = Addr::v4([192, 0, 2, 7]);
        let signal = Wake {
            service,
            client,
            addr,
        };
        watch.wake(&set, &signal, SECOND)?.client
    };
    assert_eq!(client(service, PARTY_OUTSIDE).unwrap(), "192.0.2.7");
    assert_eq!(client(service, service).unwrap(), "service web");
    assert_eq!(client(service + 1, PARTY_OUTSIDE), None);
    assert_eq!(watch.restart()[0].client.as_deref(), Some("192.0.2.7"));
}

#[test]
fn clients_are_refused_after_a_minute_without_a_leader_until_the_status_changes() {
    let mut watch = watching(Asleep);
    for second in [5, 30] {
        watch.hold(&web(), "a", second * SECOND);
    }
    assert_eq!(watch.next(30 * SECOND), Some(65 * SECOND));
    assert!(watch.given_up(64 * SECOND).is_empty());
    let late = watch.given_up(65 * SECOND);
    for (mut set, expected) in [(set(Asleep, 1), Failed), (set(Waking, 2), Waking)] {
        give_up(&mut set, &late);
        assert_eq!(set.service(&web()).unwrap().sleep_phase(), expected);
        watch.follow(&set);
        let is_late = !watch.given_up(70 * SECOND).is_empty();
        assert_eq!(is_late, expected == Failed);
    }
}
