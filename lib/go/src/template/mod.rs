//! The part of Go's text/template that Docker's users need: fields, `range`, `if`, `with`,
//! variables, pipelines and comparisons. What is not supported (`define`, `block`, `template`,
//! `break`, `continue`) is an error with its place in the template.
//!
//! The command line uses it for `--format`, and the model's `spec_templates` for the
//! specifications of services.

mod escapers;
mod eval;
mod functions;
mod lexer;
mod parser;
mod show;

use alloc::{format, string::String, vec::Vec};
use core::fmt;

pub use functions::call as go_function;
use serde_json::Value;
pub use show::show;

/// The member of a table row's data that holds the object's labels, for `{{.Label "name"}}`.
pub const LABELS: &str = "\0labels";
/// The member of an object that holds the fields which the Engine API left out. `null` marks a map,
/// in which every key may be missing.
pub const ABSENT: &str = "\0absent";

/// Whether a member is for templates alone and never printed. No name of the Engine API and no
/// label starts with a zero byte.
pub fn is_hidden(name: &str) -> bool {
    name.starts_with('\0')
}

/// The functions that one kind of template has in addition to Go's, or instead of them.
pub trait Functions {
    /// Whether there is a function of this name.
    fn has(&self, name: &str) -> bool;

    /// Calls one of them. The error is only the reason, without the place.
    fn call(&self, name: &str, args: &[Value]) -> Result<Value, String>;
}

/// A template that cannot be used, with where and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TemplateError {
    /// The text does not parse.
    Syntax {
        /// Line, from 1.
        line: usize,
        /// What is wrong.
        reason: String,
    },
    /// The template does not fit the data.
    Data {
        /// Line, from 1.
        line: usize,
        /// Column, from 0.
        column: usize,
        /// The part of the template that failed.
        action: String,
        /// What is wrong.
        reason: String,
    },
}

impl TemplateError {
    /// Go's text of the error in a template with this name.
    pub fn describe(&self, template: &str) -> String {
        match self {
            Self::Syntax { line, reason } => format!("template: {template}:{line}: {reason}"),
            Self::Data {
                line,
                column,
                action,
                reason,
            } => format!(
                "template: {template}:{line}:{column}: executing {template:?} at <{action}>: {reason}"
            ),
        }
    }
}

impl fmt::Display for TemplateError {
    /// The text for a template without a name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(""))
    }
}

impl core::error::Error for TemplateError {}

/// What the template's data are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Fields of one object. A missing one counts as false in conditions.
    Rows,
    /// The headers of a table's columns, which additional functions do not change.
    Headers,
    /// What a service's templates may use. A missing field is always an error, and the work is
    /// limited, because managers and agents run templates that others wrote.
    Strict,
}

/// The work that is left to templates in [`Mode::Strict`], in bytes.
#[derive(Debug)]
pub struct Budget(usize);

impl Default for Budget {
    fn default() -> Self {
        Self(MAX_TEMPLATE_BYTES)
    }
}

/// A parsed template.
#[derive(Debug, Clone)]
pub struct Template {
    nodes: Vec<parser::Node>,
}

impl Template {
    /// Parses a template that may call Go's functions and these.
    pub fn parse(source: &str, functions: &dyn Functions) -> Result<Self, TemplateError> {
        let tokens = lexer::tokens(source)?;
        Ok(Self {
            nodes: parser::parse(&tokens, functions)?,
        })
    }

    /// Runs the template over `data`, with the functions that it was parsed with.
    pub fn execute(
        &self,
        data: &Value,
        mode: Mode,
        functions: &dyn Functions,
    ) -> Result<String, TemplateError> {
        let mut budget = match mode {
            Mode::Strict => Budget::default(),
            Mode::Rows | Mode::Headers => Budget(usize::MAX),
        };
        eval::run(&self.nodes, data, mode, functions, &mut budget)
    }

    /// Runs the template in [`Mode::Strict`], on a budget that it shares with others.
    pub fn execute_within(
        &self,
        data: &Value,
        functions: &dyn Functions,
        budget: &mut Budget,
    ) -> Result<String, TemplateError> {
        eval::run(&self.nodes, data, Mode::Strict, functions, budget)
    }
}

/// Nesting of blocks and parentheses in a template, including the branches of an `{{else if}}`
/// chain. Each level needs stack.
pub const MAX_TEMPLATE_DEPTH: usize = 100;

/// Bytes that the templates of one task, secret or config may copy or print.
pub const MAX_TEMPLATE_BYTES: usize = 16 << 20;
