use std::cell::Cell;
use std::future::ready;

use bytes::Bytes;
use containerd_client::services::v1::diff_client::DiffClient;
use containerd_client::services::v1::tasks_client::TasksClient;
use containerd_client::services::v1::{ApplyRequest, WaitRequest};
use http_body_util::Full;
use tokio::net::UnixListener;
use tonic::Code;

use super::*;

const SHORT: Duration = Duration::from_millis(50);

/// A connection to a socket that is never read, like that of a stopped process.
async fn silent(max_silence: Duration) -> (TimedChannel, impl Sized) {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("socket");
    let listener = UnixListener::bind(&socket).unwrap();
    let channel = containerd_client::connect(&socket).await.unwrap();
    let channel = TimedChannel {
        max_silence,
        ..TimedChannel::new(channel, &socket)
    };
    (channel, (listener, directory))
}

#[test]
fn work_that_grows_with_the_data_has_no_total_limit() {
    for method in "Diff/Apply Diff/Diff Snapshots/Prepare Snapshots/Remove Snapshots/Usage Content/Write Images/Delete Leases/Delete".split(' ') {
        let limit = Limit::of(&format!("/containerd.services.any.v1.{method}"));
        assert_eq!(limit, Limit::Idle(Duration::from_mins(10)), "{method}");
    }
}

#[tokio::test]
async fn a_silent_containerd_fails_an_unpack_but_not_the_wait_for_an_exit() {
    let (channel, _socket) = silent(SHORT).await;
    let (mut tasks, mut diff) = (TasksClient::new(channel.clone()), DiffClient::new(channel));
    let unpacks = async {
        for _ in 0..2 {
            let status = diff.apply(ApplyRequest::default()).await.unwrap_err();
            assert_eq!(
                (status.code(), status.message()),
                (Code::DeadlineExceeded, "no reply within 50ms")
            );
        }
    };
    tokio::select! {
        ended = tasks.wait(WaitRequest::default()) => panic!("{ended:?}"),
        () = unpacks => {}
    }
}

#[tokio::test]
async fn a_stream_may_outlast_its_limit_but_not_stall_for_it() {
    let (channel, _socket) = silent(REPLY_TIMEOUT).await;
    let frames = stream::iter(0..5).then(|_| async {
        sleep(SHORT / 2).await;
        Full::new(Bytes::from("x")).frame().await.unwrap()
    });
    let body = Body::new(StreamBody::new(frames.chain(stream::pending())));
    let mut body = channel.timed_body(Limit::Total(SHORT), body);
    for _ in 0..5 {
        body.frame().await.unwrap().unwrap();
    }
    let status = body.frame().await.unwrap().unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded);
}

#[tokio::test]
async fn slow_work_goes_on_while_its_counter_grows_or_cannot_be_read() {
    let readings = Cell::new(0);
    let counter = || {
        readings.set(readings.get() + 1);
        ready(Some(readings.get().min(21)).filter(|count| *count > 4))
    };
    until_idle(Duration::from_millis(1), counter).await;
    assert_eq!(readings.get(), 22);
}
