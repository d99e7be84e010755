//! Namespaces, links and the resolver in the real kernel.

mod resolver;
mod sandbox;
mod support;
