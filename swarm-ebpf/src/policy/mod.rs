//! Access checks: every decision whether a packet is allowed, as a named function. Callers decide
//! where a packet goes, and call these before they send it.
//!
//! - `source`: anti-spoofing for tasks, clients and returned replies;
//! - `access`: who may reach a network, a restricted port, or the node itself;
//! - `bans`: the clients that reach no published port;
//! - `rules`, `flows`: the policy between services, and the flows whose replies it admits;
//! - `nodes`: that policy for what leaves the networks: to the outside and to the nodes' addresses;
//! - `replies`: that policy, bans and allow lists for the replies in flows that are older than a rule;
//! - `vxlan`: which VXLAN packets are accepted, and who may send to the data path port;
//! - `transit`: what the host may forward for others;
//! - `csum_offload`: an offloaded checksum must not overwrite headers that were checked.

mod access;
mod bans;
mod csum_offload;
mod flows;
mod nodes;
mod replies;
mod rules;
mod source;
mod transit;
mod vxlan;

pub use self::access::{
    check_allow_list, check_isolation, check_leaving_network, check_masquerade_destination,
    check_multicast, check_task_to_endpoint, check_unsolicited_to_node, check_vip_backend,
    is_allowed_from_own_node, is_isolated, is_left_to_ipsec, is_restricted,
};
pub use self::bans::{check_bans, has_bans};
pub use self::csum_offload::check_csum_offload;
pub use self::flows::note_outgoing;
pub use self::nodes::{
    check_forwarded, check_outgoing, check_routed, check_unparsed, client_peer, has_protected_port,
};
pub use self::replies::{
    check_masqueraded_reply, check_published_reply, is_client_admitted, is_peer_denied,
};
pub use self::rules::{check_incoming, check_ingress_peer, check_waking, is_held_port};
pub use self::source::{
    check_client_source, check_icmp_error, check_probe_result, check_source_network,
    check_task_source, check_untracked_reply, is_forwarded_by_task, is_outside,
};
pub use self::transit::{check_transit, is_forwarded_by_host};
pub use self::vxlan::{
    check_decapsulated, check_egress, check_encryption, check_inner_source, check_peer,
    check_peer_interface, is_data_path_port, is_socket_to_data_path,
};
