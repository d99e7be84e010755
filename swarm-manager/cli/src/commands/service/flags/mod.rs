//! The flags of `service create` and `service update`, and what they write into a specification.

pub(super) mod edits;
pub(super) mod health;
pub(super) mod row;
pub(super) mod spec_fields;
pub(super) mod table;
#[cfg(test)]
mod tests;
