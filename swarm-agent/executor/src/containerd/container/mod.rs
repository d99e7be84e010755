//! TODO

pub(crate) mod create;
pub(crate) mod diff;
pub(crate) mod exec;
pub(crate) mod health;
pub(crate) mod lifecycle;
pub(crate) mod list;
pub(crate) mod prepare_start;
pub(crate) mod record;
pub(crate) mod rootfs;
pub(crate) mod snapshot_mount;
pub(crate) mod storage;
