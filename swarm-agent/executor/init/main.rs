//! The process with the number 1 in containers that are started with `--init`. It starts the
//! container's command, passes every signal on to it, reaps orphaned processes, and ends with the
//! exit code of the command. `secret_env` is its other mode.
//!
//! `build.rs` compiles this file by itself into a binary that needs no shared library, because an
//! image may contain nothing but the command. The executor embeds the binary and mounts it into the
//! container.

mod secret_env;

use std::{
    env,
    ffi::{OsStr, c_int, c_void},
    io::{self, ErrorKind},
    os::unix::process::CommandExt,
    process::{Command, exit},
    ptr,
};

// Numbers of asm-generic/signal.h, the same on x86-64 and arm64.
const SIGINT: c_int = 2;
const SIGQUIT: c_int = 3;
const SIGCHLD: c_int = 17;
const SIGTSTP: c_int = 20;
const SIGWINCH: c_int = 28;
/// `how` of sigprocmask(2).
const SIG_SETMASK: c_int = 2;
/// `si_code` of a signal that the kernel sent.
const SI_KERNEL: c_int = 0x80;
/// Option of waitpid(2).
const WNOHANG: c_int = 1;

/// `sigset_t`: 1024 bits in glibc and in musl.
#[repr(C, align(8))]
struct SignalSet([u8; 128]);

/// The begin of `siginfo_t`, which is 128 bytes long.
#[repr(C, align(8))]
struct SignalInfo {
    signal: c_int,
    errno: c_int,
    code: c_int,
    rest: [c_int; 29],
}

unsafe extern "C" {
    fn sigfillset(set: *mut SignalSet) -> c_int;
    fn sigprocmask(how: c_int, set: *const SignalSet, old: *mut c_void) -> c_int;
    fn sigwaitinfo(set: *const SignalSet, info: *mut SignalInfo) -> c_int;
    fn waitpid(process: c_int, status: *mut c_int, options: c_int) -> c_int;
    fn kill(process: c_int, signal: c_int) -> c_int;
}

fn main() {
    if env::args_os().nth(1).is_some_and(|it| it == "--secret-env") {
        secret_env::run(env::args_os().skip(2));
    }
    let mut arguments = env::args_os()
        .skip(1)
        .skip_while(|argument| argument == "--");
    let Some(program) = arguments.next() else {
        eprintln!(
            "usage: {} -- COMMAND [ARGUMENT...]",
            env::args().next().unwrap_or_default()
        );
        exit(1);
    };
    let mut command = Command::new(&program);
    command.args(arguments);
    // Before the command starts, so that no signal is missed; but the command itself starts with
    // none blocked.
    let signals = all_signals();
    set_blocked(&signals);
    // SAFETY: sigprocmask(2) may be called between fork and exec.
    unsafe {
        command.pre_exec(|| {
            set_blocked(&SignalSet([0; 128]));
            Ok(())
        });
    }
    let command = match command.spawn() {
        Ok(child) => child.id() as c_int,
        Err(error) => cannot_run(&program, &error),
    };
    loop {
        let info = next_signal(&signals);
        // The terminal's driver signals its whole foreground process group, which the command
        // belongs to as well.
        let reached_the_command =
            info.code == SI_KERNEL && [SIGINT, SIGQUIT, SIGTSTP, SIGWINCH].contains(&info.signal);
        if info.signal == SIGCHLD {
            reap_children(command);
        } else if !reached_the_command {
            // SAFETY: takes numbers only. A command that has just ended needs no signal.
            unsafe { kill(command, info.signal) };
        }
    }
}

/// Exits with the shell's codes: not found, and found but not executable.
fn cannot_run(program: &OsStr, error: &io::Error) -> ! {
    eprintln!("exec: {program:?}: {error}");
    exit(if error.kind() == ErrorKind::NotFound {
        127
    } else {
        126
    });
}

fn all_signals() -> SignalSet {
    let mut signals = SignalSet([0; 128]);
    // SAFETY: the set is valid and of the size that the C library expects.
    unsafe { sigfillset(&mut signals) };
    signals
}

fn set_blocked(signals: &SignalSet) {
    // SAFETY: the set is valid, and the old mask is not asked for.
    unsafe { sigprocmask(SIG_SETMASK, signals, ptr::null_mut()) };
}

/// Waits for a signal.
fn next_signal(signals: &SignalSet) -> SignalInfo {
    let mut info = SignalInfo {
        signal: 0,
        errno: 0,
        code: 0,
        rest: [0; 29],
    };
    // SAFETY: both point to values of the sizes that the C library expects. On an error nothing is
    // written, and it is tried again.
    while unsafe { sigwaitinfo(signals, &mut info) } < 0 {}
    info
}

/// Reaps every child that has exited. Ends this process, and with it the container, if the command
/// is among them.
fn reap_children(command: c_int) {
    let mut status = 0;
    loop {
        // SAFETY: the status is a valid place for a number.
        let process = unsafe { waitpid(-1, &mut status, WNOHANG) };
        if process <= 0 {
            return;
        }
        if process == command {
            let signal = status & 0x7f;
            exit(if signal == 0 {
                (status >> 8) & 0xff
            } else {
                128 + signal
            });
        }
    }
}
