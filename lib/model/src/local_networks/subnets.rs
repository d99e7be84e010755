//! The search for a free subnet, which the managers share.

use core::net::Ipv4Addr;

use crate::types::Subnet;

pub fn first_free(pool: Subnet, size: u8, taken: &[Subnet]) -> Option<Subnet> {
    let step = 1u32.checked_shl(u32::from(32u8.checked_sub(size)?))?;
    let mut address = u32::from(pool.address);
    loop {
        let candidate = Subnet {
            address: Ipv4Addr::from(address),
            prefix_len: size,
        };
        if !pool.contains(candidate.address) {
            return None;
        }
        let Some(other) = taken.iter().find(|other| other.overlaps(candidate)) else {
            return Some(candidate);
        };
        // Continue behind the larger of candidate and taken subnet, so that a large subnet is
        // skipped in one step.
        let behind = u32::from(other.address).checked_add(other.last_host())?;
        let next = behind.checked_add(1)?;
        address = next
            .checked_next_multiple_of(step)?
            .max(address.checked_add(step)?);
    }
}

/// Random bits from a random identifier.
pub fn seed(id: &str) -> u64 {
    crate::hash::mix(crate::hash::of_bytes(&[id.as_bytes()]))
}
