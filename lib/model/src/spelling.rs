//! How far a word is from the one that the user may have meant.

use alloc::vec::Vec;

/// How many bytes have to be inserted, removed, replaced or swapped with their neighbour to make
/// one text of the other (the optimal string alignment distance).
pub fn distance(a: &str, b: &str) -> usize {
    let (a, b) = (a.as_bytes(), b.as_bytes());
    let mut earlier: Vec<usize> = Vec::new();
    let mut last: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.iter().enumerate() {
        let mut row = alloc::vec![i + 1];
        for (j, y) in b.iter().enumerate() {
            let replaced = last[j] + usize::from(x != y);
            let is_swap = i > 0 && j > 0 && a[i - 1] == *y && b[j - 1] == *x;
            let swapped = if is_swap {
                earlier[j - 1] + 1
            } else {
                replaced
            };
            row.push(replaced.min(swapped).min(last[j + 1] + 1).min(row[j] + 1));
        }
        earlier = core::mem::replace(&mut last, row);
    }
    last[b.len()]
}

/// Whether two words differ by no more than `edits`, and in case.
pub(crate) fn is_within(edits: usize, a: &str, b: &str) -> bool {
    a.len().abs_diff(b.len()) <= edits
        && distance(&a.to_ascii_lowercase(), &b.to_ascii_lowercase()) <= edits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slip_of_a_finger_is_one_edit() {
        for (a, b, expected) in [
            ("wait", "wait", 0),
            ("wait", "wiat", 1),
            ("allow", "alow", 1),
            ("mode", "node", 1),
            ("policy", "policies", 3),
            ("", "any", 3),
        ] {
            assert_eq!([distance(a, b), distance(b, a)], [expected; 2], "{a} {b}");
        }
    }
}
