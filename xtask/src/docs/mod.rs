//! The manual's tools: its generated reference, its contents and budget, and the book.

pub(crate) mod book;
pub(crate) mod help;
pub(crate) mod manual;
pub(crate) mod reference;
