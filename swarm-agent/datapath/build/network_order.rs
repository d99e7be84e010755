//! Changes the BTF of the eBPF object, so that `bpftool map dump` prints addresses and ports as bytes
//! in network order.
//!
//! The programs keep these in whole words, which they compare and copy quickly. A dump would show
//! port 80 as 20480. So each member of the type `Addr`, or whose name ends in `_be`, gets the type
//! of an array of as many bytes. Only numbers of types change, so nothing in the file moves
//! (Documentation/bpf/btf.rst).

use std::collections::BTreeMap;

use crate::btf::{ARRAY, Btf, INT, STRUCT};

/// The magic number, version 1, no flags, and a header of 24 bytes.
const HEADER: [u8; 8] = [0x9f, 0xeb, 1, 0, 24, 0, 0, 0];

/// `None` if the object has no such BTF as our compiler makes.
pub(crate) fn show_as_bytes(object: &mut [u8]) -> Option<()> {
    let start = object.windows(HEADER.len()).position(|it| it == HEADER)?;
    for (at, number) in Btf::parse(object, start)?.changes()? {
        object
            .get_mut(at..at + 4)?
            .copy_from_slice(&number.to_le_bytes());
    }
    Some(())
}

impl Btf<'_> {
    fn size(&self, at: usize) -> Option<u32> {
        if self.kind(at)?.0 == ARRAY {
            return Some(self.size(self.type_at(at + 12)?)? * self.word(at + 20)?);
        }
        self.word(at + 8)
    }

    /// The numbers of the arrays of bytes, by their lengths.
    fn byte_arrays(&self) -> BTreeMap<u32, u32> {
        let length = |at: usize| {
            let is_array = self.kind(at)?.0 == ARRAY && self.name(self.type_at(at + 12)?)? == b"u8";
            is_array.then(|| self.word(at + 20))?
        };
        let all = self.types.iter().zip(1..);
        all.filter_map(|(at, number)| Some((length(*at)?, number)))
            .collect()
    }

    /// Where a member's type is, with the number that it gets.
    fn changes(&self) -> Option<Vec<(usize, u32)>> {
        let (arrays, mut changes) = (self.byte_arrays(), Vec::new());
        for at in &self.types {
            let (STRUCT, members) = self.kind(*at)? else {
                continue;
            };
            for member in (0..members).map(|index| at + 12 + 12 * index) {
                let own = self.type_at(member + 4)?;
                let is_word = matches!(self.kind(own)?.0, INT | ARRAY);
                if self.name(own)? == b"Addr" || (is_word && self.name(member)?.ends_with(b"_be")) {
                    changes.push((member + 4, *arrays.get(&self.size(own)?)?));
                }
            }
        }
        Some(changes)
    }
}
