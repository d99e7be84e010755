//! The container network of this host.

pub(crate) mod big_tcp;
pub(crate) mod datapath;
pub(crate) mod dns_standby;
pub(crate) mod vxlan_device;
pub(crate) mod host_endpoint;
