//! Reads what the user types.

use std::io::{BufRead, Read as _};

use crate::app::App;
use crate::attach::InputMode;
use crate::error::CliError;
use crate::values::input::MAX_LINE;

/// A secret line: a terminal does not show it.
pub(crate) fn read_key(app: &mut App, prompt: &str) -> Result<String, CliError> {
    // Before the prompt, which a script may be waiting for.
    let hidden = app.terminal.interactive.then(InputMode::hidden);
    if hidden.is_some() {
        app.put(prompt)?;
    }
    let line = read_line(app);
    if hidden.is_some() {
        drop(hidden);
        app.say("")?;
    }
    line
}

/// A line without the white space around it.
pub(crate) fn read_line(app: &mut App) -> Result<String, CliError> {
    let mut line = String::new();
    (&mut app.terminal.input)
        .take(MAX_LINE)
        .read_line(&mut line)
        .map_err(stdin_error)?;
    Ok(line.trim().to_owned())
}

pub(crate) fn stdin_error(source: std::io::Error) -> CliError {
    let path = "stdin".to_owned();
    CliError::Input { path, source }
}
