//! Our own routes that take a stack file, for clients without a Compose reader.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::plan::Plan;

/// `POST`: takes a [`StackUpload`], changes nothing, and returns a [`StackReply`] with a plan.
pub const PLAN_PATH: &str = "/swarm.v1/stacks/plan";
/// `POST`: deploys a [`StackUpload`], and returns a [`StackReply`] once the changes are stored.
pub const DEPLOY_PATH: &str = "/swarm.v1/stacks/deploy";
/// The hidden command of `swarm-manager` that does the work of both. It reads the upload from its
/// standard input, and is followed by [`DEPLOY`] or by nothing.
pub const COMMAND: &str = "__upload";
/// See [`COMMAND`].
pub const DEPLOY: &str = "deploy";

/// A stack file. It can read nothing of the host, neither files nor variables.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct StackUpload {
    /// The stack's name.
    pub name: String,
    /// The name by which errors refer to the file.
    pub file_name: String,
    /// The file's text.
    #[debug(skip)]
    pub content: String,
    /// All variables that the file can use.
    #[debug(skip)]
    pub variables: BTreeMap<String, String>,
    /// Whether the stack's services that the file lacks are removed.
    pub prune: bool,
    /// The token of the plan that the deployment must follow, or empty.
    pub token: String,
}

/// What `stack deploy` has printed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StackReply {
    /// Only of [`PLAN_PATH`].
    pub plan: Option<Plan>,
    /// The changes that were made, a line each.
    pub output: Vec<String>,
    /// The lines of its standard error.
    pub warnings: Vec<String>,
}
