//! The command line: a client of the Docker Engine API with docker's grammar, tables, texts and
//! exit codes.
//!
//! The binary calls [`run`]. `command` finds the command and `flags` reads its flags. A function in
//! `commands` then calls the server through `client`. `compose` and `import` make plans, `format`
//! and `progress` decide what is shown, and `attach` connects the terminal to a process in a
//! container. `archive` packs and unpacks local files. `context` chooses the engine, and
//! `credentials` has the user's logins. Only these four, `commands` and `client` have effects.

mod app;
mod archive;
mod attach;
mod client;
mod command;
mod commands;
mod compose;
mod context;
mod credentials;
mod error;
mod flags;
mod format;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod import;
mod progress;
mod values;

use std::io::Write as _;
use std::process::ExitCode;

pub use app::{Clock, Terminal};
pub use context::Environment;

use app::App;
use client::Client;
use command::Request;
use context::Engines;
use error::{CliError, Outcome};
use flags::{Flag, FlagError, Kind, Matches, flag};

/// The name of this binary.
const BINARY: &str = "swarm-manager";

/// Where the agent listens by default.
pub const DEFAULT_HOST: &str = "unix:///run/swarm/swarm.sock";

/// Flags that stand before the command.
#[rustfmt::skip] // one flag per line
const GLOBAL_FLAGS: &[Flag] = &[
    flag("context", Kind::Text, "Name of the context to use (overrides SWARM_HOST and \"context use\")").short('c'),
    flag("host", Kind::Text, "Engine to connect to: unix://, ssh:// or tcp:// (overrides SWARM_HOST)").short('H').default(DEFAULT_HOST),
    flag("tls", Kind::Bool, "Use TLS; implied by --tlsverify"),
    flag("tlscacert", Kind::Text, "Trust certs signed only by this CA (default \"~/.docker/ca.pem\")"),
    flag("tlscert", Kind::Text, "Path to TLS certificate file (default \"~/.docker/cert.pem\")"),
    flag("tlskey", Kind::Text, "Path to TLS key file (default \"~/.docker/key.pem\")"),
    flag("tlsverify", Kind::Bool, "Use TLS and verify the remote"),
    flag("version", Kind::Bool, "Print version information and quit").short('v'),
];

/// Whether this process was started by the name `docker`.
pub fn is_called_as_docker() -> bool {
    let name = std::env::args_os().next().unwrap_or_default();
    std::path::Path::new(&name).ends_with("docker")
}

/// Runs the command line with the process's own terminal and environment. `args` come without the
/// binary's name.
pub fn run(args: impl IntoIterator<Item = String>) -> ExitCode {
    let args: Vec<String> = args.into_iter().collect();
    let environment = Environment::of_process(is_called_as_docker());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let mut terminal = Terminal::system();
    match runtime {
        Ok(runtime) => ExitCode::from(runtime.block_on(run_with(&args, environment, terminal))),
        Err(error) => {
            report(&mut terminal, &CliError::Output(error));
            ExitCode::FAILURE
        }
    }
}

/// Runs the command line with a given environment and terminal. Returns the exit code.
pub async fn run_with(args: &[String], environment: Environment, terminal: Terminal) -> u8 {
    let mut app = match Client::new(DEFAULT_HOST) {
        Ok(client) => App {
            client,
            engines: Engines::default(),
            terminal,
        },
        Err(error) => return error.exit_code(),
    };
    let outcome = dispatch(&mut app, args, environment).await;
    match outcome {
        Ok(()) => 0,
        // The reader closed the pipe, as `head` does. The code is the shell's for the signal
        // SIGPIPE.
        Err(CliError::Output(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => 141,
        Err(error) => {
            report(&mut app.terminal, &error);
            error.exit_code()
        }
    }
}

fn report(terminal: &mut Terminal, error: &CliError) {
    let text = format::escape::lines(&error.to_string());
    if !text.is_empty() {
        // When standard error is closed, the exit code is the only report.
        drop(writeln!(terminal.err, "{text}"));
    }
}

async fn dispatch(app: &mut App, args: &[String], environment: Environment) -> Outcome {
    let globals = match flags::parse(GLOBAL_FLAGS, args, false) {
        Ok(globals) => globals,
        Err(FlagError::Help) => Matches::of_args(vec!["--help".to_owned()]),
        Err(problem) => return Err(command::global_flag_error(&problem)),
    };
    if globals.on("version") {
        let version = env!("CARGO_PKG_VERSION");
        return app.say(format_args!("Swarm manager version {version}"));
    }
    app.engines = Engines::new(&globals, environment)?;
    let words = help_words(&globals.args);
    match words.split_first() {
        Some((first, rest)) if first == commands::completion::COMPLETE => {
            app.client = app.engines.client()?;
            commands::completion::print(app, rest).await
        }
        Some((first, rest)) if first == swarm_api::swarm::extensions::stack::COMMAND => {
            app.client = app.engines.client()?;
            Box::pin(commands::stack::upload::run(app, rest)).await
        }
        Some((first, rest)) if commands::plugins::NAMES.contains(&first.as_str()) => {
            choose_engine(app)?;
            Err(commands::plugins::run(&app.engines, first, rest))
        }
        Some(_) | None => run_command(app, &words).await,
    }
}

fn choose_engine(app: &mut App) -> Outcome {
    app.client = app.engines.client()?;
    let warnings = app.engines.warnings(&app.client);
    warn(app, warnings)
}

fn warn(app: &mut App, warnings: Vec<String>) -> Outcome {
    let mut warnings = warnings.into_iter();
    warnings.try_for_each(|text| app.warn(format_args!("WARNING: {text}")))
}

async fn run_command(app: &mut App, words: &[String]) -> Outcome {
    let width = app.terminal.screen.unwrap_or(command::HELP_WIDTH);
    match command::resolve(commands::COMMANDS, words, width)? {
        Request::Run { leaf, matches } => {
            if leaf.needs_engine {
                choose_engine(app)?;
            }
            warn(app, matches.warnings())?;
            (leaf.run)(app, &matches).await
        }
        Request::Help { text, asked: true } => app.put(&text),
        Request::Help { text, asked: false } => {
            app.terminal.err.write_all(text.as_bytes())?;
            Ok(())
        }
    }
}

/// `help service ls` means `service ls --help`.
fn help_words(words: &[String]) -> Vec<String> {
    match words.split_first() {
        Some((first, rest)) if first == "help" => rest
            .iter()
            .cloned()
            .chain(std::iter::once("--help".to_owned()))
            .collect(),
        _ => words.to_vec(),
    }
}
