//! The limits of stack files. They bound the time, memory and stack that any input takes.

use crate::values::input::MIB;

/// Levels of YAML, of `${A:-${B}}`, of `include` and of `extends`.
pub(super) const DEPTH: usize = 100;
/// YAML documents of a stack. A file counts each time that it is included.
pub(super) const DOCUMENTS: usize = 1000;
/// Scalars, lists and mappings of a stack, with aliases, includes and `extends` expanded.
pub(super) const VALUES: usize = 250_000;
/// Bytes in these values, and in the files that are read.
pub(super) const TEXT: usize = 16 * MIB;
/// Bytes in one value, with its variables replaced.
pub(super) const VALUE: usize = MIB;
/// Bytes in the request for one object, which is what the Engine API takes.
pub(super) const REQUEST: usize = 8 * MIB;
/// Ports of a stack: every number with TCP and UDP.
pub(super) const PORTS: usize = 2 * 65_535;
/// Bytes in the secrets and configs of a stack.
pub(super) const CONTENT: usize = 64 * MIB;

/// How much has been read or expanded.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Size {
    pub(super) values: usize,
    pub(super) bytes: usize,
}

impl Size {
    pub(super) fn add(&mut self, values: usize, bytes: usize) -> Result<(), String> {
        self.values += values;
        self.bytes += bytes;
        let limit = if self.values > VALUES {
            format!("{VALUES} values")
        } else if self.bytes > TEXT {
            format!("{} MiB of text", TEXT / MIB)
        } else {
            return Ok(());
        };
        Err(format!(
            "the stack is too large with its aliases and other files expanded: the limit is {limit}"
        ))
    }
}

pub(super) fn too_deep(what: &str) -> String {
    format!("{what} nested too deeply: the limit is {DEPTH} levels")
}
