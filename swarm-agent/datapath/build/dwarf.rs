//! Removes the DWARF from the eBPF object. The linker needs it to make the BTF, and nothing reads it
//! afterwards: it is three quarters of the file.
//!
//! Its sections keep their headers and become empty, so no index of a section changes (the System V
//! ABI, chapter 4).

/// Offsets in the header of a 64-bit ELF file, and its length.
const TABLE_OFFSET: usize = 0x28;
const SECTION_COUNT: usize = 0x3c;
const NAMES_INDEX: usize = 0x3e;
const HEADER_LEN: usize = 0x40;
/// Offsets in the header of a section, which is as long.
const OFFSET: usize = 0x18;
const SIZE: usize = 0x20;

/// A little-endian number of so many bytes.
fn number(bytes: &[u8], at: usize, len: usize) -> Option<usize> {
    let digits = bytes.get(at..at + len)?.iter().rev();
    Some(digits.fold(0, |number, byte| number << 8 | usize::from(*byte)))
}

fn set(bytes: &mut [u8], at: usize, number: usize) {
    bytes[at..at + 8].copy_from_slice(&(number as u64).to_le_bytes());
}

/// `None` if the object is not such a file as our linker makes.
pub(crate) fn strip(object: &[u8]) -> Option<Vec<u8>> {
    let (start, count) = (
        number(object, TABLE_OFFSET, 8)?,
        number(object, SECTION_COUNT, 2)?,
    );
    let mut table = object.get(start..start + count * HEADER_LEN)?.to_vec();
    let names = number(
        &table,
        number(object, NAMES_INDEX, 2)? * HEADER_LEN + OFFSET,
        8,
    )?;
    let mut stripped = object.get(..HEADER_LEN)?.to_vec();
    for section in table.chunks_mut(HEADER_LEN).skip(1) {
        let name = object.get(names + number(section, 0, 4)?..)?;
        let is_dwarf = name.starts_with(b".debug_") || name.starts_with(b".rel.debug_");
        let (offset, size) = (number(section, OFFSET, 8)?, number(section, SIZE, 8)?);
        let size = if is_dwarf { 0 } else { size };
        set(section, OFFSET, stripped.len());
        set(section, SIZE, size);
        stripped.extend(object.get(offset..offset + size)?);
        stripped.resize(stripped.len().next_multiple_of(8), 0);
    }
    let start = stripped.len();
    set(&mut stripped, TABLE_OFFSET, start);
    stripped.extend(table);
    Some(stripped)
}
