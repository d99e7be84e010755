//! The types of the Docker Engine API and their conversions from and to core types. This crate does
//! no I/O.
//!
//! The types are not those of `bollard-stubs`. Go's encoder omits some empty fields and writes
//! others as `{}` or `null`, which is visible to clients and to users of `inspect`. The generated
//! stubs cannot express this, and they misspell `Healthcheck`. Tests decode every response with the
//! stubs, so that both descriptions agree.
//!
//! Each kind of object has its own file. `#[docker]` ([`swarm_derive`]) generates a struct's
//! conversions in both directions, and the exceptions are written by hand next to it. A setting
//! that core does not support causes an error with its name. Nothing that a user requested is
//! ignored silently.
//!
//! A module imports only from the rows below its own.
//!
//! | module | subject |
//! |---|---|
//! | [`system`] | `/info`, `/version`, `/system/df`, events, metrics |
//! | [`build`], [`plugin`] | builds and their cache; managed plugins |
//! | [`filters`], [`swarm`] | the `filters` parameter; the cluster and its objects |
//! | [`image`], [`network`], [`volume`] | the objects that containers use |
//! | [`container`] | a container, its spec, and its sub-resources |
//! | [`logs`], [`traffic`], [`bans`] | log streams, traffic reports, bans |
//! | [`dockerignore`] | the files that stay out of a build context |
//! | [`json`] | Go's JSON, and the conversions of fields |
//! | [`error`], [`version`] | errors and versions of the API |
#![forbid(unsafe_code)]

pub mod bans;
pub mod build;
pub mod container;
pub mod dockerignore;
pub mod error;
pub mod filters;
pub mod image;
pub mod json;
pub mod logs;
pub mod network;
pub mod plugin;
pub mod swarm;
pub mod system;
pub mod traffic;
pub mod version;
pub mod volume;

pub use error::HttpError;
