//! Where tasks send DNS queries, and where the agent's resolver listens. Port 53 of a task stays
//! free for a DNS server of its own, which usually binds all addresses.

/// The address in every task's `/etc/resolv.conf`.
pub const ADDRESS: [u8; 4] = [127, 0, 0, 11];
/// The port to which a task's processes send queries.
pub const QUERY_PORT: u16 = 53;
/// The port on which the resolver listens. It has no other use (IANA lists none below 1024 for it),
/// and no program gets it by chance.
pub const PORT: u16 = 1011;
