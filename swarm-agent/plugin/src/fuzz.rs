//! What must hold for any content of a plugin's file. `tests/fuzz` has the target and its seeds.

use crate::spec::{Address, parse, parse_json};

/// A `.spec` or a `.json` file. An address that was accepted means the same when it is written out.
pub fn plugin_spec(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let of_json = parse_json(&text).map(|(address, _)| address);
    for address in [parse(text.trim()), of_json].into_iter().flatten() {
        let written = match &address {
            Address::Unix(path) => format!("unix://{}", path.display()),
            Address::Tcp { host, port, is_tls } => {
                let scheme = if *is_tls { "https" } else { "tcp" };
                format!("{scheme}://{host}:{port}")
            }
        };
        assert_eq!(parse(&written), Ok(address));
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_seeds_of_plugin_files_and_all_their_prefixes_pass() {
        for seed in fs::read_dir("../../tests/fuzz/seeds/plugin_spec").unwrap() {
            let seed = fs::read(seed.unwrap().path()).unwrap();
            (0..=seed.len()).for_each(|length| plugin_spec(&seed[..length]));
        }
    }

    proptest! {
        #[test]
        fn an_address_means_the_same_in_both_kinds_of_file_and_when_written_out(
            text in r"(unix|tcp|https?)://(\[::1\]|[a1.:/@%é\[\]-]{0,6}){1,2}(:[0-9]{0,6})?",
            key in "[aA][dD][dD][rR]",
        ) {
            plugin_spec(text.as_bytes());
            let of_json = parse_json(&json!({key: text}).to_string());
            prop_assert_eq!(of_json.map(|(address, _)| address), parse(&text));
        }
    }
}
