pub(crate) mod host_access;
pub(crate) mod masquerade;
pub(crate) mod mesh;
pub(crate) mod vip;
