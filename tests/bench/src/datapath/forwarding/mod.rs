//! What a client's packet to a published port costs a node that only forwards it. All that happens
//! to a packet happens on one core, and what sending it and dropping it at once would cost is taken
//! off.

pub(crate) mod bans;
mod contender;
mod flows;
mod hosts;
pub(crate) mod xdp;
