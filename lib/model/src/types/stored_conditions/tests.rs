use super::{ConditionKind as Kind, *};
use crate::types::TaskState;

#[test]
fn the_sentences_of_earlier_releases_are_read_without_loss() {
    use TaskState::{Failed, New, Pending, Running};
    #[rustfmt::skip]
    let rows: [(_, _, &[(Kind, &str)]); 9] = [
        (Running, "", &[]),
        (New, "network a: bad key", &[(Kind::NetworkPlugin, "")]),
        (Pending, "no suitable node (a; insufficient resources)", &[(Kind::NoFreeNode, "")]),
        (Pending, "no suitable node (missing plugin on 1 node)", &[(Kind::NoSuitableNode, "")]),
        (Failed, "starting container failed: a; b", &[(Kind::StartFailed, ""), (Kind::Other, "")]),
        (Failed, "No such image: web:2 (no route)", &[(Kind::NoImage, "web:2")]),
        (Failed, "task: non-zero exit (1); log lines dropped: 9", &[(Kind::Exited, ""), (Kind::LogLinesDropped, "9")]),
        (Running, "log lines dropped: at least 7", &[(Kind::LogLinesDropping, "7")]),
        (Running, "started without the data of volume db, which is on n2", &[(Kind::WithoutData, "db")]),
    ];
    for (state, error, expected) in rows {
        let all = legacy::of_task(state, error);
        let found: Vec<_> = all.iter().map(|it| (it.kind, &*it.subject)).collect();
        assert_eq!((&*found, &*Condition::join(&all)), (expected, error));
    }
}

#[test]
fn the_wording_counts_only_after_an_older_manager_has_dropped_the_kinds() {
    let mut status = TaskStatus {
        state: TaskState::Failed,
        ..TaskStatus::default()
    };
    status.set_conditions([Condition::new(Kind::Exited, "starting container failed")]);
    assert!(status.has(Kind::Exited) && !status.has(Kind::StartFailed));
    status.conditions.clear();
    assert!(status.has(Kind::StartFailed));
}

#[test]
fn a_kind_of_a_later_release_keeps_its_text_and_is_not_public() {
    let read: Condition = serde_json::from_str(r#"{"kind":"Later","text":"a"}"#).unwrap();
    assert_eq!(read, Condition::other("a"));
    assert!(!read.kind.is_public());
    let known = Condition::new(Kind::NoImage, "a").caused_by(Culprit::Image);
    let stored = serde_json::to_string(&known).unwrap();
    assert_eq!(serde_json::from_str::<Condition>(&stored).unwrap(), known);
}
