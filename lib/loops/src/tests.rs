use std::{env, future::pending, process::Command};

use tokio::sync::oneshot;

use super::*;

const IN_CHILD: &str = "SWARM_TEST_LOOP";

/// Runs the current test again in a process of its own, which does `work` and shuts down.
fn assert_exit(code: i32, logged: &[&str], work: impl Future<Output = ()>) {
    if env::var_os(IN_CHILD).is_some() {
        tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(io::stderr)
            .init();
        let runtime = Runtime::new().unwrap();
        runtime.block_on(async { timeout(Duration::from_secs(30), work).await.unwrap() });
        return shut_down(runtime);
    }
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["--exact", "--nocapture", thread::current().name().unwrap()]);
    let output = child.env(IN_CHILD, "1").output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{log}");
    assert!(logged.iter().all(|text| log.contains(text)), "{log}");
    assert!(code != 0 || !log.contains("panicked"), "{log}");
}

fn broken() {
    tracing::info!("working");
    panic!("a bug");
}

#[test]
fn a_panic_in_a_loop_exits_the_process() {
    let logged = ["loop{name=leader}", "a bug", "the loop leader has panicked"];
    assert_exit(EXIT_CODE, &logged, async {
        spawn("leader", async { broken() });
        pending::<()>().await;
    });
}

#[test]
fn a_panic_in_the_thread_of_a_loop_exits_the_process() {
    let logged = ["loop{name=plane}", "the loop plane has panicked"];
    assert_exit(EXIT_CODE, &logged, async {
        spawn_thread("plane", broken).unwrap();
        pending::<()>().await;
    });
}

#[test]
fn a_loop_that_returns_without_a_stop_exits_the_process() {
    assert_exit(EXIT_CODE, &["the loop leader has returned"], async {
        spawn_until("leader", pending(), async {}).await.unwrap();
    });
}

#[test]
fn a_loop_may_be_stopped_or_aborted_and_may_return_just_before_its_stop() {
    assert_exit(0, &["alive"], async {
        spawn_until("stopped", async {}, pending()).await.unwrap();
        let aborted = spawn_until("aborted", pending(), pending());
        aborted.abort();
        assert!(aborted.await.unwrap_err().is_cancelled());
        let (returned, stop) = oneshot::channel::<()>();
        spawn_until("early", stop.map(drop), async { drop(returned) })
            .await
            .unwrap();
        spawn_until("at shutdown", pending(), async {});
        tracing::info!("alive");
    });
}

#[test]
fn a_blocking_call_that_never_returns_does_not_prevent_the_exit() {
    assert_exit(0, &["blocked"], async {
        let (began, has_begun) = oneshot::channel();
        tokio::task::spawn_blocking(|| {
            began.send(()).unwrap();
            futures::executor::block_on(pending::<()>());
        });
        has_begun.await.unwrap();
        tracing::info!("blocked");
    });
}

#[test]
fn a_task_that_meets_the_stopped_timers_ends_without_a_panic_in_the_log() {
    assert_exit(0, &["ended"], async {
        let (began, has_begun) = oneshot::channel();
        tokio::task::spawn_blocking(|| {
            began.send(()).unwrap();
            let poll_timer = || timeout(Duration::from_hours(1), pending::<()>()).now_or_never();
            while panic::catch_unwind(poll_timer).is_ok() {
                thread::yield_now();
            }
            tracing::info!("ended");
        });
        has_begun.await.unwrap();
    });
}
