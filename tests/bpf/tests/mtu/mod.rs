//! Routes and their MTU, fragments and ICMP errors.

mod fragments;
mod icmp_errors;
mod routes_and_mtu;
