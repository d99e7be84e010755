//! Documentation that is generated from the binaries' `--help`.

pub(crate) mod help;
pub(crate) mod reference;
