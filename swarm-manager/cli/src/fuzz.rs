//! The fuzz targets of `tests/fuzz` that need this crate's private parsers: what must hold for any
//! input, beside that it ends without a panic.

use jiff::{Timestamp, tz::TimeZone};
use swarm_model::types::FileKind;

use crate::{
    client::Address,
    compose::{
        self, Variables,
        read::{dotenv, interpolate},
    },
    format::template::{Mode, Template},
    values::{
        attachment, check, container, cpus, csv, duration, env_file, file, go, image, input, mount,
        publish, shell, since, ulimit,
    },
};

fn variables() -> Variables {
    let pairs = [("A", "a b"), ("EMPTY", ""), ("N", "2")];
    let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
    pairs.into()
}

/// Both dialects of env files, in any encoding. Every variable has a name.
pub fn env_file(bytes: &[u8]) {
    let Ok(text) = input::decode("file", bytes) else {
        return;
    };
    let dialects = [env_file::parse(&text), dotenv::parse(&text, &variables())];
    for entry in dialects.into_iter().flatten().flatten() {
        assert!(!entry.name.is_empty() && !entry.name.contains('='));
    }
}

/// The languages inside values of flags. A duration is printed so that it reads back.
pub fn flag_values(bytes: &[u8]) {
    let text = &*String::from_utf8_lossy(bytes);
    if let Ok(nanos) = duration::parse(text) {
        assert_eq!(duration::parse(&duration::format(nanos)), Ok(nanos));
    }
    let checks = [
        check::cidr,
        check::domain,
        check::filter,
        check::host,
        check::label,
        check::node_addr,
        check::preference,
        check::resource,
    ];
    drop(checks.map(|check| check(text)));
    drop((attachment::parse(text), cpus::parse(text), csv::split(text)));
    drop((go::parse_int(text), go::parse_uint(text, 32)));
    drop((image::with_tag(text), image::for_table(text)));
    drop((mount::parse(text), file::parse(FileKind::Secret, text)));
    drop((
        publish::ranges(text),
        shell::split(text),
        ulimit::parse(text),
    ));
    drop((attachment::endpoint(text), publish::bindings(text)));
    drop((
        container::bind(text),
        container::exposed(text),
        container::restart_policy(text),
    ));
    drop((
        container::device(text),
        container::gpus(text),
        container::device_weight(text),
    ));
    drop((
        container::device_bytes(text),
        container::device_operations(text),
    ));
    drop(swarm_api::dockerignore::Ignore::parse(text));
    drop(crate::values::block_list::parse("list", text));
    drop(swarm_go::regexp::compile(text));
    drop(Address::parse(text));
    drop(swarm_go::byte_size::parse(text));
    drop(since::parse(text, Timestamp::UNIX_EPOCH, &TimeZone::UTC));
    let row = serde_json::json!({"Name": "wé b", "Ports": [80, 443], "Labels": {"a": "b"}});
    drop(Template::parse(text).and_then(|format| format.execute(&row, Mode::Strict)));
}

/// Variables in stack files. Doubling the dollars keeps any text as it is.
pub fn interpolation(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    drop(interpolate::substitute(&text, &variables()));
    let escaped = interpolate::substitute(&text.replace('$', "$$"), &variables());
    assert_eq!(escaped.as_deref(), Ok(&*text));
}

/// A whole stack file, as `stack config` checks it.
pub fn stack_file(bytes: &[u8]) {
    drop(compose::from_bytes(bytes, variables()));
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    #[test]
    fn the_seeds_and_all_their_prefixes_pass() {
        let targets = [
            ("env_file", env_file as fn(&[u8])),
            ("flag_values", flag_values),
            ("interpolation", interpolation),
            ("stack_file", stack_file),
        ];
        for (name, target) in targets {
            for seed in fs::read_dir(Path::new("../../tests/fuzz/seeds").join(name)).unwrap() {
                let seed = fs::read(seed.unwrap().path()).unwrap();
                (0..=seed.len()).for_each(|length| target(&seed[..length]));
            }
        }
    }
}
