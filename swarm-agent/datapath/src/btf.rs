//! Reads where members of a struct of the running kernel are, from the kernel's type information
//! (BTF, Documentation/bpf/btf.rst).

use std::io::{Error, Result};

use swarm_common::config::SkbLayout;

/// The type information of the running kernel.
const FILE: &str = "/sys/kernel/btf/vmlinux";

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

/// The layout of `struct sk_buff` in the running kernel.
pub fn skb_layout() -> Result<SkbLayout> {
    let bytes = std::fs::read(FILE)?;
    let types = Types::new(&bytes);
    let missing = || Error::other(format!("{FILE} does not describe struct sk_buff"));
    types.and_then(|types| types.skb()).ok_or_else(missing)
}

/// The bytes of all types, and where each one begins.
struct Types<'a> {
    bytes: &'a [u8],
    strings: &'a [u8],
    starts: Vec<usize>,
}

/// The first words of a type.
struct Type {
    name: u32,
    info: u32,
}

impl Type {
    const BYTES: usize = 12;

    const fn kind(&self) -> u32 {
        self.info >> 24 & 0x1f
    }

    /// Members of a struct, or parameters of a function.
    const fn length(&self) -> usize {
        (self.info & 0xffff) as usize
    }

    /// Bytes that follow the first words.
    const fn more(&self) -> usize {
        match self.kind() {
            INT | VAR | DECL_TAG => 4,
            ARRAY => 12,
            STRUCT | UNION | DATASEC | ENUM64 => 12 * self.length(),
            ENUM | FUNC_PROTO => 8 * self.length(),
            _ => 0,
        }
    }
}

fn word(bytes: &[u8], at: usize) -> Option<u32> {
    let word = bytes.get(at..at + 4)?;
    Some(u32::from_ne_bytes(word.try_into().ok()?))
}

impl<'a> Types<'a> {
    fn new(file: &'a [u8]) -> Option<Self> {
        let header = |at| word(file, at).map(|word| word as usize);
        let after = header(4)?;
        let part = |start: usize, length: usize| file.get(after + start..after + start + length);
        let bytes = part(header(8)?, header(12)?)?;
        let strings = part(header(16)?, header(20)?)?;
        let mut types = Self {
            bytes,
            strings,
            starts: Vec::new(),
        };
        types.starts.push(usize::MAX); // number 0 is no type
        let mut at = 0;
        while at < bytes.len() {
            types.starts.push(at);
            at += Type::BYTES + types.at(at)?.more();
        }
        Some(types)
    }

    fn at(&self, start: usize) -> Option<Type> {
        Some(Type {
            name: word(self.bytes, start)?,
            info: word(self.bytes, start + 4)?,
        })
    }

    fn is_called(&self, name: u32, expected: &str) -> bool {
        let rest = self.strings.get(name as usize..).unwrap_or_default();
        let rest = rest.strip_prefix(expected.as_bytes());
        rest.is_some_and(|rest| rest.first() == Some(&0))
    }

    /// Offset of a member in bits, also if it is in a struct or union without a name.
    fn member(&self, start: usize, expected: &str) -> Option<u32> {
        let outer = self.at(start)?;
        if !matches!(outer.kind(), STRUCT | UNION) {
            return None;
        }
        // With this flag, the size of a bit field is in the upper byte.
        let has_sizes = outer.info >> 31 != 0;
        (0..outer.length()).find_map(|number| {
            let at = start + Type::BYTES + 12 * number;
            let (name, number) = (word(self.bytes, at)?, word(self.bytes, at + 4)?);
            let offset = word(self.bytes, at + 8)?;
            let offset = if has_sizes {
                offset & 0x00ff_ffff
            } else {
                offset
            };
            if name != 0 {
                return self.is_called(name, expected).then_some(offset);
            }
            let inner = self.starts.get(number as usize)?;
            Some(offset + self.member(*inner, expected)?)
        })
    }

    fn skb(&self) -> Option<SkbLayout> {
        let mut starts = self.starts.iter().skip(1).copied();
        let skb = starts.find(|start| {
            let is_it =
                |found: Type| found.kind() == STRUCT && self.is_called(found.name, "sk_buff");
            self.at(*start).is_some_and(is_it)
        })?;
        let bit = |name| {
            let offset = u16::try_from(self.member(skb, name)?).ok()?;
            (usize::from(offset) / 8 + 8 <= SkbLayout::BYTES).then_some(offset)
        };
        Some(SkbLayout {
            head: bit("head")?,
            data: bit("data")?,
            csum_start: bit("csum_start")?,
            ip_summed: bit("ip_summed")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_running_kernel_describes_its_packets() {
        let layout = skb_layout().unwrap();
        assert_eq!((layout.head % 64, layout.data), (0, layout.head + 64));
        assert_eq!(layout.csum_start % 32, 0);
        assert!(layout.ip_summed > 0, "{layout:?}");
    }

    #[test]
    fn damaged_type_information_is_no_layout() {
        let whole = std::fs::read(FILE).unwrap();
        for length in [0, 7, 24, 4_000, whole.len() / 2] {
            let types = Types::new(&whole[..length]);
            assert_eq!(types.and_then(|types| types.skb()), None, "{length}");
        }
    }
}
