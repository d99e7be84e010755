//! Images in containerd: pulling, the content store, unpacking into snapshots, the image store, and
//! garbage collection.

pub(crate) mod content;
pub(crate) mod gc;
pub(crate) mod pull;
pub(crate) mod store;
pub(crate) mod unpack;
