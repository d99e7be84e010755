//! A reader of BTF (Documentation/bpf/btf.rst), which the build script shares. Types and members
//! are named by their offsets in the file.

pub(crate) const INT: u32 = 1;
pub(crate) const ARRAY: u32 = 3;
pub(crate) const STRUCT: u32 = 4;
pub(crate) const UNION: u32 = 5;
pub(crate) const ENUM: u32 = 6;
const FUNC_PROTO: u32 = 13;
const VAR: u32 = 14;
const DATASEC: u32 = 15;
const DECL_TAG: u32 = 17;
const ENUM64: u32 = 19;

pub(crate) struct Btf<'a> {
    file: &'a [u8],
    /// The offset of each type, from number 1 on.
    pub(crate) types: Vec<usize>,
    strings: &'a [u8],
}

impl<'a> Btf<'a> {
    /// Reads the BTF whose header is at `start`. `None` if it is damaged.
    pub(crate) fn parse(file: &'a [u8], start: usize) -> Option<Self> {
        let mut this = Self {
            file,
            types: Vec::new(),
            strings: &[],
        };
        let field = |index: usize| usize::try_from(this.word(start + 4 * index)?).ok();
        let body = start + field(1)?;
        let (mut at, strings) = (body + field(2)?, body + field(4)?);
        let end = at + field(3)?;
        this.strings = file.get(strings..strings + field(5)?)?;
        while at < end {
            this.types.push(at);
            let (kind, items) = this.kind(at)?;
            at += 12;
            at += match kind {
                INT | VAR | DECL_TAG => 4,
                ARRAY => 12,
                STRUCT | UNION | DATASEC | ENUM64 => 12 * items,
                ENUM | FUNC_PROTO => 8 * items,
                _ => 0,
            };
        }
        Some(this)
    }

    pub(crate) fn word(&self, at: usize) -> Option<u32> {
        let bytes = self.file.get(at..at + 4)?;
        Some(u32::from_le_bytes(bytes.try_into().ok()?))
    }

    /// The kind of a type, and the number of its members.
    pub(crate) fn kind(&self, at: usize) -> Option<(u32, usize)> {
        let info = self.word(at + 4)?;
        Some((info >> 24 & 0x1f, (info & 0xffff) as usize))
    }

    /// The name of a type or member.
    pub(crate) fn name(&self, at: usize) -> Option<&[u8]> {
        let rest = self.strings.get(self.word(at)? as usize..)?;
        rest.split(|byte| *byte == 0).next()
    }

    /// The type whose number is at an offset.
    pub(crate) fn type_at(&self, at: usize) -> Option<usize> {
        let index = (self.word(at)? as usize).checked_sub(1)?;
        self.types.get(index).copied()
    }
}
