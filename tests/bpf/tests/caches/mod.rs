//! The programs' per-CPU caches.

mod endpoint_cache;
mod flow_cache;
