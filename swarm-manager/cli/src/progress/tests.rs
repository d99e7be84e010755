use serde_json::{Value, json};

use super::*;
use crate::client::decode;

const SECOND: i64 = 1_000_000_000;

fn service(replicas: u64) -> Value {
    json!({"ID": "svc", "Spec": {"Mode": {"Replicated": {"Replicas": replicas}}}})
}

fn task(slot: i64, state: &str) -> Value {
    json!({"Slot": slot, "NodeID": "n1", "DesiredState": "running", "Status": {"State": state}})
}

/// The Engine API's JSON as its type.
fn read<T: serde::de::DeserializeOwned>(value: &Value) -> T {
    decode("test", &value.to_string()).unwrap()
}

fn nodes() -> Vec<Node> {
    read(&json!(
        ["n1", "n3"].map(|id| json!({"ID": id, "Status": {"State": "ready"}}))
    ))
}

/// Runs polls (service, tasks, seconds) and returns what a pipe would show of each.
fn polls(polls: &[(Value, Vec<Value>, i64)]) -> (Vec<String>, Result<Verdict, ProgressError>) {
    polls_for(Goal::Update, polls)
}

fn polls_for(
    goal: Goal,
    polls: &[(Value, Vec<Value>, i64)],
) -> (Vec<String>, Result<Verdict, ProgressError>) {
    let mut reducer = Reducer::new("web", goal, 600 * SECOND);
    let mut screen = Screen::new(None);
    let mut shown = Vec::new();
    let mut verdict = Ok(Verdict::Continue);
    for (service, tasks, second) in polls {
        let mut lines = Vec::new();
        let service = read(service);
        verdict = reducer.on_service(&service, second * SECOND, &mut lines);
        if verdict == Ok(Verdict::Continue) {
            let tasks: Vec<Task> = read(&json!(tasks));
            verdict = reducer.on_tasks(&service, &tasks, &nodes(), second * SECOND, &mut lines);
        }
        shown.push(lines.iter().map(|line| screen.draw(line)).collect());
        if verdict != Ok(Verdict::Continue) {
            break;
        }
    }
    (shown, verdict)
}

#[test]
fn a_rollout_that_waits_says_so_once_and_fails_when_it_is_blocked() {
    let held = |outcome: &str, message: &str| {
        let mut service = service(1);
        service["Spec"]["Name"] = json!("web");
        service["Decisions"] =
            json!([{"Controller": "start", "Outcome": outcome, "Message": message}]);
        (service, Vec::new(), 0)
    };
    let (shown, verdict) = polls(&[
        held("done", "of an earlier rollout"),
        held("waiting", "waiting for db"),
        held("waiting", "waiting for db"),
        held("failed", "db has failed"),
    ]);
    let told = shown.iter().map(|it| it.starts_with("start order: "));
    assert_eq!(told.collect::<Vec<_>>(), [false, true, false, false]);
    let text = "the rollout of web is blocked: db has failed";
    assert_eq!(verdict.unwrap_err().to_string(), text);
}

#[test]
fn a_replicated_service_converges_and_is_verified() {
    let running = vec![task(1, "running"), task(2, "running")];
    let (shown, verdict) = polls(&[
        (service(2), vec![task(1, "preparing")], 0),
        (service(2), vec![task(1, "running"), task(2, "starting")], 1),
        (service(2), running.clone(), 2),
        (service(2), running.clone(), 6),
        (service(2), running, 7),
    ]);
    assert_eq!(verdict, Ok(Verdict::Done));
    assert_eq!(
        shown,
        [
            "overall progress: 0 out of 2 tasks\n1/2:  \n2/2:  \noverall progress: 0 out of 2 tasks\n",
            "overall progress: 1 out of 2 tasks\n",
            "overall progress: 2 out of 2 tasks\n\
             verify: Waiting 5 seconds to verify that tasks are stable...\n",
            "verify: Waiting 1 seconds to verify that tasks are stable...\n",
            "verify: Service web converged\n",
        ]
    );
}

#[test]
fn a_failure_while_verifying_starts_the_clock_again() {
    let failed = json!({"Slot": 1, "NodeID": "n1", "DesiredState": "shutdown",
                        "Status": {"State": "failed", "Err": "task: non-zero exit (1)"}});
    let (shown, _) = polls(&[
        (service(1), vec![task(1, "running")], 0),
        (service(1), vec![failed], 1),
        (service(1), vec![task(1, "running")], 2),
    ]);
    assert_eq!(
        shown[1],
        "1/1: task: non-zero exit (1)\noverall progress: 0 out of 1 tasks\n\
         verify: Detected task failure\n"
    );
    assert!(shown[2].contains("verify: Waiting 5 seconds"));
}

#[test]
fn the_update_status_decides_the_end() {
    let with = |state: &str| {
        let mut service = service(1);
        service["Spec"]["Name"] = json!("web");
        service["UpdateStatus"] = json!({"State": state, "Message": "why"});
        service
    };
    let (_, verdict) = polls(&[(with("completed"), vec![], 0)]);
    assert_eq!(verdict, Ok(Verdict::Done));
    let (_, verdict) = polls(&[(with("paused"), vec![], 0)]);
    assert_eq!(
        verdict.unwrap_err().to_string(),
        "service update paused: why"
    );
    let (_, verdict) = polls(&[(with("rollback_paused"), vec![], 0)]);
    assert_eq!(
        verdict.unwrap_err().to_string(),
        "service rollback paused: why"
    );
    let (shown, _) = polls(&[(with("rollback_started"), vec![], 0)]);
    assert!(
        shown[0].starts_with(
            "rollback: why\noverall progress: rolling back update: 0 out of 1 tasks\n"
        )
    );
    let done = vec![task(1, "running")];
    let rolled_back = [
        (with("rollback_completed"), done.clone(), 0),
        (with("rollback_completed"), done, 5),
    ];
    assert_eq!(
        polls(&rolled_back).1.unwrap_err().to_string(),
        "the update of web was rolled back"
    );
    let (shown, _) = polls_for(Goal::Rollback, &rolled_back);
    assert_eq!(shown[1], "verify: Service web converged\nrollback: why\n");
}

#[test]
fn of_two_tasks_in_a_slot_the_less_advanced_counts_and_tasks_of_down_nodes_do_not() {
    let old = json!({"Slot": 1, "NodeID": "n1", "DesiredState": "shutdown",
                     "Status": {"State": "running"}});
    let gone = json!({"Slot": 2, "NodeID": "n2", "DesiredState": "running",
                      "Status": {"State": "running"}});
    let (shown, _) = polls(&[(service(2), vec![old, task(1, "ready"), gone], 0)]);
    assert!(
        shown[0].ends_with("overall progress: 0 out of 2 tasks\n"),
        "{shown:?}"
    );
}

#[test]
fn a_global_service_waits_for_its_tasks() {
    let service = json!({"Spec": {"Mode": {"Global": {}}, "UpdateConfig": {"Monitor": SECOND}}});
    let (shown, verdict) = polls(&[
        (service.clone(), vec![], 0),
        (service.clone(), vec![task(0, "running")], 1),
        (service, vec![task(0, "running")], 2),
    ]);
    assert_eq!(verdict, Ok(Verdict::Done));
    assert_eq!(
        shown,
        [
            "overall progress: waiting for new tasks\n",
            "overall progress: 0 out of 1 tasks\noverall progress: 1 out of 1 tasks\n\
             verify: Waiting 1 seconds to verify that tasks are stable...\n",
            "verify: Service web converged\n",
        ]
    );
}

#[test]
fn a_job_ends_without_verification() {
    let service = json!({"JobStatus": {"JobIteration": {}},
        "Spec": {"Mode": {"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 2}}}});
    let job = |slot: i64, state: &str| {
        let mut task = task(slot, state);
        task["JobIteration"] = json!({});
        task
    };
    let (shown, verdict) = polls(&[
        (
            service.clone(),
            vec![job(0, "running"), job(1, "running")],
            0,
        ),
        (service, vec![job(0, "complete"), job(1, "complete")], 1),
    ]);
    assert_eq!(verdict, Ok(Verdict::Done));
    // The same lines as the captured run of a real client.
    assert_eq!(
        shown.concat(),
        "active tasks: 0 out of 2 tasks\n1/2:  \n2/2:  \nactive tasks: 2 out of 2 tasks\n\
         active tasks: 0 out of 0 tasks\njob complete\n"
    );
}

/// Tasks from `place observed desired`, oldest first.
fn history(tasks: &[&str]) -> Vec<Value> {
    let tasks = tasks.iter().enumerate().map(|(second, task)| {
        let words: Vec<&str> = task.split(' ').collect();
        json!({"Slot": words[0].parse::<u64>().unwrap(), "NodeID": format!("n{}", words[0]),
               "ID": format!("t{second}"), "JobIteration": {},
               "CreatedAt": format!("2026-01-01T00:00:0{second}Z"), "DesiredState": words[2],
               "Status": {"State": words[1], "Err": format!("exit {second}")}})
    });
    tasks.collect()
}

/// The verdict about a service that stays as it is for some seconds.
fn lasting_verdict(service: &Value, tasks: &[&str], seconds: i64) -> Result<Verdict, String> {
    let poll = |second| (service.clone(), history(tasks), second);
    let (_, verdict) = polls(&[poll(0), poll(seconds)]);
    verdict.map_err(|error| error.to_string())
}

fn job(mode: &Value) -> Value {
    json!({"JobStatus": {"JobIteration": {}}, "Spec": {"Name": "migrate", "Mode": mode}})
}

/// The verdict about a job with two slots or nodes.
fn job_verdict(mode: &Value, tasks: &[&str]) -> Result<Verdict, String> {
    lasting_verdict(&job(mode), tasks, 0)
}

#[test]
fn the_wait_for_a_service_ends_when_its_tasks_are_not_restarted() {
    let (runs, failed, done) = (
        "1 running running",
        "3 failed shutdown",
        "3 complete shutdown",
    );
    let error = "service web failed: 1 out of 2 tasks failed and will not be restarted: exit 1";
    let (none, on_failure) = (
        json!({"Condition": "none"}),
        json!({"Condition": "on-failure"}),
    );
    for mode in [
        json!({"Replicated": {"Replicas": 2}}),
        json!({"Global": {}}),
    ] {
        for (policy, tasks, seconds, expected) in [
            (&none, &[runs, failed][..], 2, Err(error.to_owned())),
            (&none, &[runs, failed], 1, Ok(Verdict::Continue)),
            (
                &json!({"MaxAttempts": 3}),
                &[runs, failed],
                2,
                Err(error.to_owned()),
            ),
            (
                &none,
                &[runs, failed, "3 ready ready"],
                2,
                Ok(Verdict::Continue),
            ),
            (&on_failure, &[runs, failed], 2, Ok(Verdict::Continue)),
            (&on_failure, &[runs, done], 2, Ok(Verdict::Done)),
            (
                &on_failure,
                &["1 starting running", done],
                2,
                Ok(Verdict::Continue),
            ),
            (
                &json!({"Condition": "any"}),
                &[runs, done],
                2,
                Ok(Verdict::Continue),
            ),
        ] {
            let task = json!({"RestartPolicy": policy});
            let mut service = json!({"Spec": {"Name": "web", "Mode": mode, "TaskTemplate": task}});
            let found = lasting_verdict(&service, tasks, seconds);
            assert_eq!(found, expected, "{mode} {policy} {tasks:?}");
            service["UpdateStatus"] = json!({"State": "updating"});
            assert_eq!(lasting_verdict(&service, tasks, 2), Ok(Verdict::Continue));
        }
    }
}

#[test]
fn a_global_service_waits_for_no_node_that_gets_no_task() {
    let mut service = json!({"Spec": {"Name": "web", "Mode": {"Global": {}}}});
    // Node 2 is down, and node 3 was drained.
    let tasks = [
        "1 running running",
        "2 running shutdown",
        "3 shutdown shutdown",
    ];
    let poll = |second| (service.clone(), history(&tasks), second);
    assert_eq!(polls(&[poll(0), poll(5)]).1, Ok(Verdict::Done));
    service["Decisions"] =
        json!([{"Controller": "devices", "Outcome": "failed", "Message": "skips every node"}]);
    let error = "the rollout of web is blocked: it skips every node";
    assert_eq!(lasting_verdict(&service, &[], 2), Err(error.to_owned()));
}

#[test]
fn the_wait_for_a_job_ends_when_its_run_is_paused_or_replaced() {
    let first = job(&json!({"GlobalJob": {}}));
    let mut paused = first.clone();
    paused["UpdateStatus"] = json!({"State": "paused", "Message": "the run has failed"});
    let lost = "job migrate: the run has failed; `service ps migrate` shows its tasks";
    let found = lasting_verdict(&paused, &["2 running shutdown"], 0);
    assert_eq!(found, Err(lost.to_owned()));
    let mut second = first.clone();
    second["JobStatus"]["JobIteration"]["Index"] = json!(1);
    let (_, verdict) = polls(&[(first, vec![], 0), (second, vec![], 1)]);
    let replaced = "job migrate: another update has replaced this run";
    assert_eq!(verdict.unwrap_err().to_string(), replaced);
}

#[test]
fn the_cause_of_a_failed_update_is_the_named_task_or_the_newest() {
    let tasks: Vec<Task> = read(&json!(history(&["1 failed shutdown"; 3])));
    assert_eq!(last_error(&tasks, "failure of task t1"), Some("exit 1"));
    assert_eq!(last_error(&tasks, "rolled back"), Some("exit 2"));
}

#[test]
fn a_job_that_has_failed_for_good_is_an_error() {
    let replicated = json!({"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 2}});
    let (done, failed) = ("0 complete complete", "1 failed shutdown");
    let error = |count: u8, last: u8| {
        Err(format!(
            "job migrate failed: {count} out of 2 tasks failed and will not be restarted: exit {last}"
        ))
    };
    for mode in [&replicated, &json!({"GlobalJob": {}})] {
        for (tasks, expected) in [
            (&[done, failed][..], error(1, 1)),
            (&["0 rejected shutdown", failed, failed], error(2, 2)),
            (&[done, "1 shutdown shutdown", failed], error(1, 2)),
            (&[done, "1 failed complete"], Ok(Verdict::Continue)),
            (&[done, failed, "1 ready ready"], Ok(Verdict::Continue)),
            (
                &[done, failed, "1 shutdown shutdown"],
                Ok(Verdict::Continue),
            ),
            (&["0 running complete", failed], Ok(Verdict::Continue)),
            (&[done, failed, "1 complete complete"], Ok(Verdict::Done)),
        ] {
            assert_eq!(job_verdict(mode, tasks), expected, "{mode} {tasks:?}");
        }
    }
    assert_eq!(job_verdict(&replicated, &[failed]), Ok(Verdict::Continue));
}

#[test]
fn unknown_modes_are_errors() {
    let (_, verdict) = polls(&[(json!({"Spec": {"Mode": {}}}), vec![], 0)]);
    assert_eq!(verdict, Err(ProgressError::Mode));
}

#[test]
fn a_screen_redraws_its_rows() {
    let mut screen = Screen::new(Some(120));
    let draw = |screen: &mut Screen, line: Line| screen.draw(&line);
    assert_eq!(
        draw(
            &mut screen,
            Line::new("overall progress", "0 out of 1 tasks")
        ),
        "\n\x1b[1A\x1b[2K\roverall progress: 0 out of 1 tasks \r\x1b[1B"
    );
    let bar = Line {
        bar: Some((9, 9)),
        ..Line::new("1/1", "running  ")
    };
    let full = "=".repeat(50);
    assert_eq!(
        draw(&mut screen, bar.clone()),
        format!("\n\x1b[1A\x1b[2K\r1/1: running   [{full}>] \r\x1b[1B")
    );
    assert_eq!(
        draw(
            &mut screen,
            Line::new("overall progress", "1 out of 1 tasks")
        ),
        "\x1b[2A\x1b[2K\roverall progress: 1 out of 1 tasks \r\x1b[2B"
    );
    assert_eq!(
        draw(&mut screen, Line::lasting("", "job complete")),
        "job complete\n"
    );
    let mut narrow = Screen::new(Some(80));
    assert_eq!(
        draw(&mut narrow, bar),
        "\n\x1b[1A\x1b[2K\r1/1: running   \r\x1b[1B"
    );
}

#[test]
fn a_wait_without_progress_ends_with_its_cause_and_a_slow_task_has_no_deadline() {
    type Tasks = fn(i64) -> Vec<Value>;
    fn with(state: &str, error: &str, minute: i64) -> Value {
        let mut task = task(1, state);
        task["CreatedAt"] = json!(format!("2026-01-01T00:{minute:02}:00Z"));
        task["Status"]["Err"] = json!(error);
        task
    }
    let (global, many) = (json!({"Spec": {"Mode": {"Global": {}}}}), service(99));
    let rows: [(&Value, Tasks, usize, &str); 7] = [
        (
            &global,
            |_| vec![],
            10,
            "no active node meets its constraints",
        ),
        (
            &many,
            |_| vec![with("pending", "no suitable node (a)", 0)],
            10,
            "no suitable node (a)",
        ),
        (
            &many,
            |_| vec![with("pending", "no suitable node (in use)", 0)],
            10,
            "(in use)",
        ),
        (
            &many,
            |at| vec![with("failed", "exit 3", at)],
            10,
            "its tasks keep ending: exit 3",
        ),
        (
            &many,
            |_| vec![with("pending", "volume data is moving", 0)],
            30,
            "",
        ),
        (
            &many,
            |_| vec![with("failed", "exit 3", 0), task(1, "preparing")],
            30,
            "",
        ),
        (
            &many,
            |at| {
                (2..at)
                    .map(|slot| task(slot, "running"))
                    .chain([with("failed", "", at)])
                    .collect()
            },
            30,
            "",
        ),
    ];
    for (service, tasks, minutes, cause) in rows {
        let all: Vec<_> = (0..=30)
            .map(|at| (service.clone(), tasks(at), at * 60))
            .collect();
        let (shown, verdict) = polls(&all);
        let error = verdict.err().map_or_default(|it| it.to_string());
        assert_eq!(
            (shown.len() - 1, error.is_empty()),
            (minutes, cause.is_empty()),
            "{error}"
        );
        assert!(error.ends_with(cause), "{error}");
    }
}

#[test]
fn scaling_outlasts_the_update_that_completes_meanwhile() {
    let verdict = |replicas, tasks: &[Value]| {
        let mut service = service(replicas);
        service["UpdateStatus"] = json!({"State": "completed"});
        polls(&[(service, tasks.to_vec(), 0)]).1.unwrap()
    };
    let (kept, mut removed) = (task(1, "running"), task(2, "running"));
    removed["DesiredState"] = json!("remove");
    assert_eq!(verdict(1, &[kept.clone(), removed]), Verdict::Continue);
    assert_eq!(
        verdict(2, &[kept.clone(), task(2, "preparing")]),
        Verdict::Continue
    );

    let restarted = [kept, task(2, "failed"), task(2, "preparing")];
    assert_eq!(verdict(2, &restarted), Verdict::Done);
}

#[test]
fn scaling_down_ends_when_the_removed_tasks_on_nodes_that_are_up_have() {
    let removed = |node: &str, state: &str| {
        let mut task = task(1, state);
        task["DesiredState"] = json!("remove");
        task["NodeID"] = json!(node);
        task
    };
    let stopping = || vec![removed("n1", "running"), removed("down", "running")];
    let (shown, verdict) = polls(&[
        (service(0), stopping(), 0),
        (service(0), stopping(), 17),
        (service(0), vec![removed("down", "running")], 18),
        (service(0), vec![removed("down", "running")], 18),
    ]);
    assert_eq!(shown[1], "verify: Waiting for 1 removed task to stop...\n");
    assert_eq!((shown.len(), verdict), (4, Ok(Verdict::Done)));

    let (_, verdict) = polls(&[(service(0), stopping(), 0), (service(0), stopping(), 600)]);
    assert!(matches!(verdict, Err(ProgressError::NoProgress { .. })));
}
