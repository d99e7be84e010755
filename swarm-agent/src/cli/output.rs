//! Standard output of the commands, as text or as JSON.

use std::{
    fmt::Display,
    io::{self, Write as _},
};

use anyhow::Context as _;
use serde::Serialize;

use super::Format;

/// The output is a pipe that its reader has closed, as after `| head`.
#[derive(Debug, thiserror::Error)]
#[error("standard output is closed")]
pub(crate) struct BrokenPipe;

/// Prints text on standard output.
pub(super) fn put(text: impl Display) -> anyhow::Result<()> {
    let mut output = io::stdout().lock();
    match write!(output, "{text}").and_then(|()| output.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(BrokenPipe.into()),
        written => written.context("cannot write to standard output"),
    }
}

/// Prints rows as the text that `table` makes of them, or as one JSON object a line.
pub(super) fn put_rows<T: Serialize>(
    format: Format,
    rows: &[T],
    table: impl FnOnce(&[T]) -> String,
) -> anyhow::Result<()> {
    match format {
        Format::Table => put(table(rows)),
        Format::Json => rows
            .iter()
            .try_for_each(|row| put(serde_json::to_string(row)? + "\n")),
    }
}
