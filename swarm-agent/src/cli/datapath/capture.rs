//! `swarm-agent datapath capture`: the packets that the programs see, for Wireshark and tcpdump.
//!
//! Each program is two interfaces of the pcapng stream: `tc_task_ingress in` has the packets before
//! the program, and `tc_task_ingress out` after it. The first interface counts all lost frames.

use std::{
    fs::File,
    io::{self, IsTerminal as _, Write as _},
    os::fd::AsFd as _,
    path::Path,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, bail};
use swarm_abi::{maps::Traced, verdict::Program};
use swarm_api::traffic::{
    capture::{Losses, NOT_TO_TERMINAL, snap_len},
    pcapng,
};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::trace::{kernel_filter, sides};
use crate::{
    cli::{CaptureFlags, output::BrokenPipe},
    config::Options,
    inspect::{
        Inspector,
        capture::{Capture, Selection, Target},
    },
};

/// The programs that work on packets.
const PROGRAMS: [Program; 2] = [Program::TaskIngress, Program::UnderlayIngress];
/// How long the output may take for the buffered frames after a signal.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Writes until interrupted.
pub(super) fn run(options: &Options, flags: &CaptureFlags) -> anyhow::Result<()> {
    let (selection, file) = (selection(options, flags)?, flags.write.as_deref());
    if file.is_none() && io::stdout().is_terminal() {
        bail!(NOT_TO_TERMINAL);
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let stop = CancellationToken::new();
    let outcome = runtime.block_on(async {
        tokio::select! {
            biased; // the signals are caught before the capture is on
            overdue = stop_at_signal(&stop) => overdue,
            written = record(options, selection, file, &stop) => written,
        }
    });
    runtime.shutdown_background(); // a write may block for ever
    outcome
}

fn selection(options: &Options, flags: &CaptureFlags) -> anyhow::Result<Selection> {
    let (filter, names) = (&flags.filter, Inspector::open(options)?.names);
    sides(&names, filter)?; // refuses unknown names
    if let Some(other) = filter.programs.iter().find(|one| !PROGRAMS.contains(one)) {
        bail!("{other} copies no packets; `datapath trace` shows what it decides");
    }
    let named = filter.from.iter().chain(&filter.to);
    Ok(Selection {
        targets: named.cloned().map(Target::Name).collect(),
        traced: Traced {
            snap_len: snap_len(flags.length),
            port_be: flags.port.unwrap_or_default().to_be(),
            ..kernel_filter(&names, filter, &Default::default(), Traced::COPIED)?
        },
    })
}

/// Cancels `stop` at a signal, and fails if the capture does not end soon afterwards.
async fn stop_at_signal(stop: &CancellationToken) -> anyhow::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hangup.recv() => {}
    }
    stop.cancel();
    tokio::time::sleep(FLUSH_TIMEOUT).await;
    bail!("cannot write the last frames of the capture: its reader has stalled")
}

async fn record(
    options: &Options,
    selection: Selection,
    file: Option<&Path>,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let mut blocks = header(selection.traced.snap_len);
    // A refused capture must not truncate the file of the one that runs.
    let capture = Capture::open(Arc::new(options.clone()), selection).await?;
    let out = Arc::new(match file {
        Some(path) => {
            let file = tokio::fs::File::create(path).await; // a FIFO waits for its reader
            file.with_context(|| path.display().to_string())?
                .into_std()
                .await
        }
        None => io::stdout().as_fd().try_clone_to_owned()?.into(),
    });
    let mut losses = Losses::default();
    let forwarded = capture.forward(stop, |batch| {
        for frame in &batch.frames {
            let interface = 2 * u32::from(frame.is_from_underlay) + u32::from(frame.is_after);
            blocks.extend(pcapng::packet(interface, frame));
        }
        if let Some(warning) = losses.record(&batch, 0, &mut blocks) {
            warn!("{warning}");
        }
        write(Arc::clone(&out), std::mem::take(&mut blocks))
    });
    forwarded.await
}

async fn write(mut out: Arc<File>, bytes: Vec<u8>) -> anyhow::Result<()> {
    match tokio::task::spawn_blocking(move || out.write_all(&bytes)).await? {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(BrokenPipe.into()),
        written => written.context("cannot write the capture"),
    }
}

/// The section header and the interfaces.
fn header(snap_len: u32) -> Vec<u8> {
    let mut all = pcapng::section();
    for program in PROGRAMS {
        for direction in ["in", "out"] {
            all.extend(pcapng::interface(
                &format!("{program} {direction}"),
                snap_len,
            ));
        }
    }
    all
}
