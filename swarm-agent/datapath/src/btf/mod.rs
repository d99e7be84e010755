//! Reads the running kernel's constants and the offsets in its structs, from its type information
//! (BTF, Documentation/bpf/btf.rst).

mod reader;

use std::io::{Error, Result};

use swarm_abi::config::SkbLayout;

use self::reader::{Btf, ENUM, STRUCT, UNION};

/// The type information of the running kernel.
const FILE: &str = "/sys/kernel/btf/vmlinux";

/// The layout of `struct sk_buff` in the running kernel.
pub fn skb_layout() -> Result<SkbLayout> {
    let missing = || Error::other(format!("{FILE} does not describe struct sk_buff"));
    skb(&std::fs::read(FILE)?).ok_or_else(missing)
}

/// Whether an enum of the running kernel has this constant. `None` without type information.
pub(crate) fn has_constant(name: &str) -> Option<bool> {
    let file = std::fs::read(FILE).ok()?;
    let btf = Btf::parse(&file, 0)?;
    Some(btf.types.iter().any(|&at| {
        let is_named = |index| btf.name(at + 12 + 8 * index) == Some(name.as_bytes());
        btf.kind(at)
            .is_some_and(|(kind, count)| kind == ENUM && (0..count).any(is_named))
    }))
}

fn skb(file: &[u8]) -> Option<SkbLayout> {
    let btf = Btf::parse(file, 0)?;
    let is_skb = |at: &usize| {
        matches!(btf.kind(*at), Some((STRUCT, _))) && btf.name(*at) == Some(b"sk_buff")
    };
    let skb = btf.types.iter().copied().find(is_skb)?;
    let bit = |name| {
        let offset = u16::try_from(member(&btf, skb, name)?).ok()?;
        (usize::from(offset) / 8 + 8 <= SkbLayout::BYTES).then_some(offset)
    };
    Some(SkbLayout {
        head: bit("head")?,
        data: bit("data")?,
        csum_start: bit("csum_start")?,
        ip_summed: bit("ip_summed")?,
    })
}

/// Offset of a member in bits, also if it is in a struct or union without a name.
fn member(btf: &Btf<'_>, outer: usize, expected: &str) -> Option<u32> {
    let (STRUCT | UNION, members) = btf.kind(outer)? else {
        return None;
    };
    // With this flag, the size of a bit field is in the upper byte.
    let has_sizes = btf.word(outer + 4)? >> 31 != 0;
    let mask = if has_sizes { 0x00ff_ffff } else { u32::MAX };
    (0..members).find_map(|index| {
        let at = outer + 12 + 12 * index;
        let offset = btf.word(at + 8)? & mask;
        match btf.name(at)? {
            [] => Some(offset + member(btf, btf.type_at(at + 4)?, expected)?),
            name => (name == expected.as_bytes()).then_some(offset),
        }
    })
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
            assert_eq!(skb(&whole[..length]), None, "{length}");
        }
    }

    #[test]
    fn a_constant_is_found_by_its_whole_name() {
        assert_eq!(has_constant("BPF_FIB_LOOKUP_DIRECT"), Some(true));
        assert_eq!(has_constant("BPF_FIB_LOOKUP_DIR"), Some(false));
    }
}
