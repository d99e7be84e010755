//! The rules for parts of a task's specification. The crate's root re-exports each module.

pub mod constraint;
pub mod devices;
pub mod drivers;
pub mod health_check;
pub mod image_reference;
