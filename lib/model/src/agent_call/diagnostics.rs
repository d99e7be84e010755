//! A node's part of the bundle for a bug report.

use alloc::{
    borrow::ToOwned as _,
    string::{String, ToString as _},
};
use core::fmt::Display;

use serde::{Deserialize, Serialize};

/// A file of the bundle. A long one travels as several of the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiagnosticFile {
    pub name: String,
    pub text: String,
    /// The reason for which the file is missing. Empty if it is there.
    pub error: String,
}

impl DiagnosticFile {
    pub const CHECK: &str = "check.txt";
    pub const DROPS: &str = "drops.json";
    pub const VERIFY: &str = "verify.json";
    pub const AGENT_LOG: &str = "agent.log";
    pub const MANAGER_LOG: &str = "manager.log";

    pub fn new(name: &str, content: Result<String, impl Display>) -> Self {
        let (text, error) = match content {
            Ok(text) => (text, String::new()),
            Err(error) => (String::new(), error.to_string()),
        };
        let name = name.to_owned();
        Self { name, text, error }
    }
}
