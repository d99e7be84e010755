//! Runs work with a lab in a child process, while this process waits for its end or for a signal.
//! On a signal it ends the child first and takes the lab down afterwards, so that nothing is
//! created during the removal.

use std::{
    env,
    os::unix::process::CommandExt as _,
    process::{Child, Command, ExitCode},
};

use nix::{
    sys::signal::{SigSet, Signal, killpg},
    unistd::Pid,
};

use crate::lab;

/// Runs this binary with `--supervised` and its arguments, as a process group of its own, until it
/// ends or a signal comes.
pub fn run_self() -> anyhow::Result<ExitCode> {
    let mut signals = SigSet::empty();
    for signal in [
        Signal::SIGINT,
        Signal::SIGTERM,
        Signal::SIGHUP,
        Signal::SIGCHLD,
    ] {
        signals.add(signal);
    }
    signals.thread_block()?;
    let mut work = Command::new(env::current_exe()?)
        .arg("--supervised")
        .args(env::args_os().skip(1))
        .process_group(0)
        .spawn()?;
    loop {
        let signal = signals.wait()?;
        if signal != Signal::SIGCHLD {
            return interrupt(&mut work, signal);
        }
        if let Some(status) = work.try_wait()? {
            // A child that was killed could not take its lab down.
            lab::remove_stale()?;
            return Ok(if status.success() {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            });
        }
    }
}

#[expect(clippy::print_stderr, reason = "who pressed Ctrl-C waits for this")]
fn interrupt(work: &mut Child, signal: Signal) -> anyhow::Result<ExitCode> {
    eprintln!("\n{signal}: taking everything down");
    killpg(Pid::from_raw(i32::try_from(work.id())?), Signal::SIGKILL)?;
    work.wait()?;
    lab::remove_stale()?;
    eprintln!("nothing is left");
    Ok(ExitCode::from(130))
}
