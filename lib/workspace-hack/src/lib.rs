//! Cargo compiles a dependency once per set of features, and the set depends on the crates that are
//! selected: without this crate, `cargo test -p swarm-manager` compiles some eighty dependencies
//! again that `cargo build` has compiled before. Every crate of the workspace depends on this one,
//! which asks for the union of features, so that every selection uses the same builds.
//!
//! `cargo xtask verify` names a dependency that is missing here. The `no_std` crates
//! ask for it in their tests only, and `xtask` not at all.
