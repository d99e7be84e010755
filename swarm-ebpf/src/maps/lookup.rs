//! Reads an entry of a hash map that the agent or another CPU may change at the same time.
//!
//! The kernel replaces an entry by a new element, and may give the memory of the old one to another key immediately. So a copy is valid only if
//! the key still has the same element afterwards. If the key has another element by then, it has existed all the time and must not count as missing:
//! a packet to a published port would be reset by the node's own stack, and a connection would lose its task.
//!
//! The kernel's own look-up can still miss a key that is replaced while the look-up passes another key of the same bucket.

/// How many elements of one key are tried. The agent writes a key once in a change, so the second is almost always the last.
const ELEMENTS: u32 = 3;

/// Copies from the element that `find` returns. Gives that element and what `copy` has returned.
#[inline(always)]
pub fn read<P: Copy + PartialEq, V>(
    find: impl Fn() -> Option<P>,
    mut copy: impl FnMut(P) -> V,
) -> Option<(P, V)> {
    let mut element = find()?;
    for _ in 0..ELEMENTS {
        let value = copy(element);
        let present = find()?;
        if present == element {
            return Some((element, value));
        }
        element = present;
    }
    None
}
