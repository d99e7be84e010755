pub(crate) mod icmp_error;
