//! The source port that no packet gets. Azure reserves it for its hosts, and drops the replies.

/// The port, in host byte order.
pub const AZURE_RESERVED_PORT: u16 = 65_330;

/// Replaces [`AZURE_RESERVED_PORT`] by a neighbour with the same parity.
#[inline(always)]
pub const fn unreserved(port: u16) -> u16 {
    if port == AZURE_RESERVED_PORT {
        port + 2
    } else {
        port
    }
}
