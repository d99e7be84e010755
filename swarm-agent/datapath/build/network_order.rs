//! Changes the BTF of the eBPF object, so that `bpftool map dump` prints addresses and ports as bytes
//! in network order.
//!
//! The programs keep these in whole words, which they compare and copy quickly. A dump would show
//! port 80 as 20480. So each member of the type `Addr`, or whose name ends in `_be`, gets the type
//! of an array of as many bytes. Only numbers of types change, so nothing in the file moves
//! (Documentation/bpf/btf.rst).

use std::collections::BTreeMap;

/// The magic number, version 1, no flags, and a header of 24 bytes.
const HEADER: [u8; 8] = [0x9f, 0xeb, 1, 0, 24, 0, 0, 0];

const INT: u32 = 1;
const ARRAY: u32 = 3;
const STRUCT: u32 = 4;
const UNION: u32 = 5;
const ENUM: u32 = 6;
const FUNC_PROTO: u32 = 13;
const VAR: u32 = 14;
const DATASEC: u32 = 15;
const DECL_TAG: u32 = 17;
const ENUM64: u32 = 19;

/// `None` if the object has no such BTF as our compiler makes.
pub(crate) fn show_as_bytes(object: &mut [u8]) -> Option<()> {
    for (at, number) in Btf::find(object)?.changes()? {
        object
            .get_mut(at..at + 4)?
            .copy_from_slice(&number.to_le_bytes());
    }
    Some(())
}

struct Btf<'a> {
    object: &'a [u8],
    /// Offsets in the object: of each type, from number 1 on, and of the strings.
    types: Vec<usize>,
    strings: usize,
}

impl<'a> Btf<'a> {
    fn find(object: &'a [u8]) -> Option<Self> {
        let start = object.windows(HEADER.len()).position(|it| it == HEADER)?;
        let mut this = Self {
            object,
            types: Vec::new(),
            strings: 0,
        };
        let field = |index: usize| usize::try_from(this.word(start + 8 + 4 * index)?).ok();
        let (mut at, length, strings) = (start + 24 + field(0)?, field(1)?, field(2)?);
        let end = at + length;
        this.strings = start + 24 + strings;
        while at < end {
            this.types.push(at);
            let (kind, items) = this.kind(at)?;
            at += 12
                + match kind {
                    INT | VAR | DECL_TAG => 4,
                    ARRAY => 12,
                    STRUCT | UNION | DATASEC | ENUM64 => 12 * items,
                    ENUM | FUNC_PROTO => 8 * items,
                    _ => 0,
                };
        }
        Some(this)
    }

    fn word(&self, at: usize) -> Option<u32> {
        Some(u32::from_le_bytes(
            self.object.get(at..at + 4)?.try_into().ok()?,
        ))
    }

    /// The kind of the type at an offset, and how many members it has.
    fn kind(&self, at: usize) -> Option<(u32, usize)> {
        let info = self.word(at + 4)?;
        Some((info >> 24 & 0x1f, (info & 0xffff) as usize))
    }

    /// The name of the type or member at an offset.
    fn name(&self, at: usize) -> Option<&[u8]> {
        let rest = self.object.get(self.strings + self.word(at)? as usize..)?;
        rest.split(|byte| *byte == 0).next()
    }

    /// The offset of the type whose number is at an offset.
    fn named_at(&self, at: usize) -> Option<usize> {
        let index = (self.word(at)? as usize).checked_sub(1)?;
        self.types.get(index).copied()
    }

    fn size(&self, at: usize) -> Option<u32> {
        if self.kind(at)?.0 == ARRAY {
            return Some(self.size(self.named_at(at + 12)?)? * self.word(at + 20)?);
        }
        self.word(at + 8)
    }

    /// The numbers of the arrays of bytes, by their lengths.
    fn byte_arrays(&self) -> BTreeMap<u32, u32> {
        let length = |at: usize| {
            let is_array =
                self.kind(at)?.0 == ARRAY && self.name(self.named_at(at + 12)?)? == b"u8";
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
                let own = self.named_at(member + 4)?;
                let is_word = matches!(self.kind(own)?.0, INT | ARRAY);
                if self.name(own)? == b"Addr" || (is_word && self.name(member)?.ends_with(b"_be")) {
                    changes.push((member + 4, *arrays.get(&self.size(own)?)?));
                }
            }
        }
        Some(changes)
    }
}
