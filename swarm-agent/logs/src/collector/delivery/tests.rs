//! The buffer and its worker, against a collector that the test scripts.

use super::*;

const DEADLINE: Duration = Duration::from_mins(1);

/// Hands each batch to the test, and returns the test's verdict.
struct Scripted(Policy, Sender<Vec<Line>>, Receiver<Result<(), Failure>>);

impl Protocol for Scripted {
    fn policy(&self) -> Policy {
        self.0
    }

    fn send(&mut self, lines: &[Line]) -> Result<(), Failure> {
        drop(self.1.send(lines.to_vec()));
        self.2.recv().unwrap_or(Ok(()))
    }
}

struct Bench {
    /// Dropped first, after which the collector takes everything.
    verdicts: Sender<Result<(), Failure>>,
    delivery: Delivery,
    batches: Receiver<Vec<Line>>,
    warnings: Receiver<String>,
    directory: tempfile::TempDir,
}

impl Bench {
    fn new(policy: Policy) -> Self {
        Self::with(policy, false)
    }

    fn losses(&self) -> (u64, u64) {
        let losses = crate::LogLosses::read(&self.directory.path().join("log"));
        (losses.dropped, losses.pending)
    }

    fn with(policy: Policy, blocks: bool) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let losses = LossCounter::beside(&directory.path().join("log"));
        let buffering = Buffering {
            blocks,
            losses,
            ..Buffering::default()
        };
        let ((sent, batches), (verdicts, read)) = (mpsc::channel(), mpsc::channel());
        let (warn, warnings) = mpsc::channel();
        let warn: Warn = Box::new(move |text| drop(warn.send(text.to_owned())));
        let protocol = Box::new(Scripted(policy, sent, read));
        Self {
            delivery: Delivery::start(protocol, "X".into(), buffering, warn).unwrap(),
            directory,
            batches,
            verdicts,
            warnings,
        }
    }

    fn push(&mut self, text: &str) {
        let (delivery, source) = (&mut self.delivery, LogSource::Stdout);
        delivery.push(source, Timestamp(1), text.as_bytes());
    }

    fn next(&self) -> String {
        let batch = self.batches.recv_timeout(DEADLINE).unwrap();
        batch.iter().map(|line| line.text.as_str()).collect()
    }
}

#[test]
fn a_collector_that_hangs_costs_lines_and_blocks_neither_the_container_nor_its_end() {
    let mut bench = Bench::new(Policy {
        buffer_lines: Some(2),
        ..Policy::default()
    });
    bench.push("a\n");
    assert_eq!(bench.next(), "a");
    drop(bench.delivery.shared.wait_while(State::is_healthy));
    (0..10).for_each(|_| bench.push("b\n"));
    assert!(bench.delivery.close());
    assert_eq!(bench.losses(), (8, 3));
    let expected = [
        "log lines do not reach X: the buffer is full",
        "the last log lines did not reach X before the exit",
        "8 log lines were not sent to X: the buffer was full",
    ];
    assert_eq!(bench.warnings.try_iter().collect::<Vec<_>>(), expected);
}

#[test]
fn a_healthy_collector_gets_a_burst_that_is_larger_than_every_limit() {
    let bench = Bench::new(Policy {
        buffer_lines: Some(2),
        ..Policy::default()
    });
    let Bench {
        mut delivery,
        batches,
        verdicts,
        ..
    } = bench;
    drop(verdicts);
    let line = format!("{}\n", "x".repeat(16_000));
    (0..3000).for_each(|_| delivery.push(LogSource::Stdout, Timestamp(1), line.as_bytes()));
    drop(delivery);
    assert_eq!(batches.try_iter().map(|it| it.len()).sum::<usize>(), 3000);
}

#[test]
fn an_explicit_blocking_mode_waits_out_a_stall_and_attempts_go_on_after_the_exit() {
    let pauses = (Duration::ZERO, Duration::ZERO);
    let policy = Policy {
        buffer_lines: Some(1),
        batch_lines: 1,
        pauses,
        ..Policy::default()
    };
    let Bench {
        mut delivery,
        batches,
        verdicts,
        ..
    } = Bench::with(policy, true);
    let shared = Arc::clone(&delivery.shared);
    let container = thread::spawn(move || {
        for text in [b"a\n", b"b\n", b"c\n"] {
            delivery.push(LogSource::Stdout, Timestamp(1), text);
        }
    });
    let next = || batches.recv_timeout(DEADLINE).unwrap().remove(0).text;
    assert_eq!(next(), "a");
    drop(shared.wait_while(State::is_healthy));
    assert!(!shared.state.lock().has_exited);
    verdicts.send(Ok(())).unwrap();
    drop(shared.wait_while(|state| !state.has_exited));
    for _ in 0..4 {
        assert_eq!(next(), "b");
        verdicts
            .send(Err(Failure::Temporary("busy".into())))
            .unwrap();
    }
    drop(verdicts);
    container.join().unwrap();
    assert_eq!([next(), next()], ["b", "c"]);
}

#[test]
fn a_container_that_has_exited_is_not_blocked_any_more() {
    let policy = Policy {
        buffer_lines: Some(1),
        ..Policy::default()
    };
    let mut bench = Bench::with(policy, true);
    let (reader, writer) = io::pipe().unwrap();
    let pipes = vec![File::from(std::os::fd::OwnedFd::from(reader))];
    bench.delivery.buffering.pipes.set(pipes).unwrap();
    bench.push("a\n");
    assert_eq!(bench.next(), "a");
    assert!(!bench.delivery.buffering.has_hung_up());
    drop(writer);
    (0..5).for_each(|_| bench.push("b\n"));
    bench.verdicts.send(Ok(())).unwrap();
    assert_eq!(bench.next(), "bbbbb");
}

#[test]
fn a_batch_is_sent_again_until_it_is_taken_rejected_or_out_of_retries() {
    let mut bench = Bench::new(Policy {
        pauses: (Duration::ZERO, Duration::ZERO),
        max_retries: Some(1),
        ..Policy::default()
    });
    let down = || Err(Failure::Temporary("down".into()));
    for (text, verdicts) in [
        ("taken", vec![down(), Ok(())]),
        ("rejected", vec![Err(Failure::Final("bad".into()))]),
        ("given up", vec![down(), down()]),
        ("next", vec![Ok(())]),
    ] {
        bench.push(&format!("{text}\n"));
        for verdict in verdicts {
            assert_eq!(bench.next(), text);
            bench.verdicts.send(verdict).unwrap();
        }
    }
    let warnings: Vec<String> = bench.warnings.try_iter().collect();
    assert_eq!(warnings, ["log lines do not reach X: down"]);
    assert_eq!(bench.losses(), (2, 0));
}

#[test]
fn batches_keep_to_the_limits_of_cloudwatch() {
    let line = |bytes, hours: u64| Line {
        source: LogSource::Stdout,
        time: Timestamp(hours * 3_600_000_000_000),
        text: "x".repeat(bytes),
        part: None,
    };
    let half = BATCH_BYTES / 2 - BYTES_PER_EVENT;
    for (lines, expected) in [
        (vec![line(1, 0); 4], 3),
        (vec![line(half, 0), line(half, 0), line(0, 0)], 2),
        (vec![line(1, 0), line(1, 22), line(1, 25)], 2),
    ] {
        assert_eq!(batch_length(&lines.into(), 3), expected);
    }
}

#[test]
fn a_rejected_batch_is_halved_until_only_the_invalid_line_is_lost() {
    let mut bench = Bench::new(Policy {
        linger: DEADLINE,
        batch_lines: 4,
        ..Policy::default()
    });
    for line in ["a\n", "b\n", "c\n", "d\n"] {
        bench.push(line);
    }
    for expected in ["abcd", "ab", "a", "b", "cd"] {
        assert_eq!(bench.next(), expected);
        let failure = expected.contains('b').then(|| Failure::Batch("400".into()));
        bench.verdicts.send(failure.map_or(Ok(()), Err)).unwrap();
    }
    bench.delivery.close();
    assert_eq!(bench.losses(), (1, 0));
}
