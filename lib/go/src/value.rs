//! Booleans, lists and empty values of options.

/// Returns a value without the spaces around it. An empty one counts as unset.
pub fn given(text: &str) -> Option<&str> {
    Some(text.trim()).filter(|text| !text.is_empty())
}

/// Splits a list at its commas, and leaves out empty entries.
pub fn list(text: &str) -> impl Iterator<Item = &str> + Clone {
    text.split(',').filter_map(given)
}

/// Like [`list`], but an empty list has one empty entry, for the caller to refuse. An empty allow
/// list could mean all as well as none.
pub fn required_list(text: &str) -> impl Iterator<Item = &str> {
    list(text).chain(list(text).next().is_none().then_some(""))
}

/// Reads a boolean in the spellings of Go and of YAML 1.1, in any case.
pub fn boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "1" | "t" | "true" | "y" | "yes" | "on" => Some(true),
        "0" | "f" | "false" | "n" | "no" | "off" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_and_booleans_take_every_usual_spelling() {
        assert!(list(" a b, ,c,").eq(["a b", "c"]));
        assert!(required_list(" ,").eq([""]));
        assert_eq!(list(" ").count(), 0);
        assert_eq!(["1", "T", "Yes", " on"].map(boolean), [Some(true); 4]);
        assert_eq!(["0", "FALSE", "n", "off"].map(boolean), [Some(false); 4]);
        assert_eq!(["", "2", "maybe"].map(boolean), [None; 3]);
    }
}
