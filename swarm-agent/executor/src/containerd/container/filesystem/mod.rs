//! Commands on the files of a container: `docker cp`, `diff` and `commit`, and its disk usage.

mod commit;
pub(crate) mod diff;
pub(crate) mod files;
pub(crate) mod storage;
