//! A record of the journal begins at a block of its own, so that an interrupted write cannot harm
//! an earlier one:
//!
//! ```text
//! epoch (8 bytes) | length of the content (8) | SHA-256 of both and the content (32) | content: for each entry index (8), length (8), sealed value
//! ```

use sha2::{Digest as _, Sha256};

/// The unit that a disk writes atomically.
pub(super) const BLOCK: usize = 4096;

/// An entry of the log: its index and its sealed value.
pub(crate) type Sealed = (u64, Vec<u8>);

/// The blocks of a record.
pub(super) fn encode(epoch: u64, entries: &[Sealed]) -> Vec<u8> {
    let mut content = Vec::new();
    for (index, sealed) in entries {
        content.extend(index.to_le_bytes());
        content.extend((sealed.len() as u64).to_le_bytes());
        content.extend(sealed);
    }
    frame(epoch, &content)
}

/// Puts the header before the content, and fills the last block.
pub(super) fn frame(epoch: u64, content: &[u8]) -> Vec<u8> {
    let head = [epoch, content.len() as u64].map(u64::to_le_bytes).concat();
    let mut record = [&head[..], &checksum(&head, content), content].concat();
    record.resize(record.len().next_multiple_of(BLOCK), 0);
    record
}

fn checksum(head: &[u8], content: &[u8]) -> [u8; 32] {
    let hash = Sha256::new().chain_update(head).chain_update(content);
    hash.finalize().into()
}

/// The epoch and the entries of the record at the beginning of `bytes`, if there is an intact one.
pub(super) fn parse(bytes: &[u8]) -> Option<(u64, Vec<Sealed>)> {
    let (epoch, rest) = number(bytes)?;
    let (length, rest) = number(rest)?;
    let (sum, rest) = rest.split_first_chunk()?;
    let mut content = rest.get(..usize::try_from(length).ok()?)?;
    let head = [epoch, length].map(u64::to_le_bytes).concat();
    if *sum != checksum(&head, content) {
        return None;
    }
    let mut entries = Vec::new();
    while let Some((index, rest)) = number(content) {
        let (length, rest) = number(rest)?;
        let (sealed, rest) = rest.split_at_checked(usize::try_from(length).ok()?)?;
        entries.push((index, sealed.to_vec()));
        content = rest;
    }
    Some((epoch, entries))
}

fn number(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (number, rest) = bytes.split_first_chunk()?;
    Some((u64::from_le_bytes(*number), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later releases have to read what this one has written.
    #[test]
    fn the_form_of_a_record_is_frozen() {
        let record = encode(7, &[(3, b"abc".to_vec())]);
        let head = b"\x07\0\0\0\0\0\0\0\x13\0\0\0\0\0\0\0";
        let content = b"\x03\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0abc";
        let sum = Sha256::digest([&head[..], content].concat());
        assert_eq!(record, [&head[..], &sum, content, &[0; 4096 - 67]].concat());
    }
}
