pub(crate) mod arp;
pub(crate) mod echo;
pub(crate) mod reject;
