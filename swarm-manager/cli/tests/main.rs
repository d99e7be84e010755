//! Whole commands: against recorded exchanges, and what they refuse.

mod captures;
mod refusals;
