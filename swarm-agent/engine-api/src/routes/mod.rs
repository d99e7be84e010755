//! TODO

pub(crate) mod containers;
pub(crate) mod events;
pub(crate) mod images;
pub(crate) mod lookup;
pub(crate) mod networks;
pub(crate) mod swarm;
pub(crate) mod system;
pub(crate) mod volumes;
