//! What the commands of several groups have in common. No file here is a command itself.

pub(super) mod exec;
pub(super) mod files;
pub(super) mod health;
pub(super) mod labels;
pub(super) mod logs;
pub(super) mod policy_members;
pub(super) mod prompt;
pub(super) mod prune;
pub(super) mod resolve;
pub(super) mod stats;
pub(super) mod tasks;
pub(super) mod transfers;
pub(super) mod wait;
