//! A context as a tar archive, which `docker context export` writes: `meta.json`, and
//! `tls/ENDPOINT/FILE` for each TLS file.

use std::io::{self, Read};

use super::{Context, Files, META_FILE};
use crate::archive::append_file;
use crate::values::input::{self, MIB};

/// Docker's limit.
const MAX_BYTES: usize = 10 * MIB;
const BLOCK_BYTES: u64 = 512;

pub(crate) fn read(name: &str, source: impl Read) -> Result<Context, String> {
    let bytes = input::limited(name, source, MAX_BYTES)?;
    if bytes.starts_with(b"PK\x03\x04") {
        return Err(format!(
            "{name} is a zip file: unpack it, and import a tar archive of {META_FILE} and tls"
        ));
    }
    let (meta, files) = members(&bytes).map_err(|why| format!("{name} is not a context: {why}"))?;
    Context::parse(&meta, files).map_err(|why| format!("{META_FILE} of {name}: {why}"))
}

/// Only the owner can read the members when they are unpacked.
pub(crate) fn write(name: &str, context: &Context) -> io::Result<Vec<u8>> {
    let mut meta = context.meta.clone();
    meta["Name"] = name.into();

    let mut archive = tar::Builder::new(Vec::new());
    append_file(&mut archive, META_FILE, meta.to_string().as_bytes(), 0)?;
    for (endpoint, files) in &context.files {
        for (name, content) in files {
            append_file(&mut archive, &format!("tls/{endpoint}/{name}"), content, 0)?;
        }
    }
    archive.into_inner()
}

fn members(bytes: &[u8]) -> io::Result<(Vec<u8>, Files)> {
    let (mut meta, mut files) = (None, Files::new());
    // Docker's client does not fill the last block.
    let padding = io::repeat(0).take(BLOCK_BYTES - 1);
    let length = bytes.len() as u64;
    let padded = bytes
        .chain(padding)
        .take(length.next_multiple_of(BLOCK_BYTES));
    for entry in tar::Archive::new(padded).entries()? {
        let mut entry = entry?;
        let kind = entry.header().entry_type();
        if kind.is_dir() {
            continue;
        }
        let path = entry.path()?.to_string_lossy().into_owned();
        let unexpected = || io::Error::other(format!("unexpected file {path:?}"));
        let parts: Vec<&str> = path.trim_start_matches("./").split('/').collect();
        let is_name = |part: &&str| !matches!(*part, "" | "." | "..");
        if !kind.is_file() || !parts.iter().all(is_name) {
            return Err(unexpected());
        }
        if entry.size() > length.saturating_sub(entry.raw_file_position()) {
            return Err(io::Error::other(format!("{path:?} is incomplete")));
        }
        let mut content = Vec::new();
        entry.read_to_end(&mut content)?;
        match parts[..] {
            [META_FILE] => meta = Some(content),
            ["tls", endpoint, name] => {
                let of_endpoint = files.entry(endpoint.to_owned()).or_default();
                of_endpoint.insert(name.to_owned(), content);
            }
            _ => return Err(unexpected()),
        }
    }
    let meta = meta.ok_or_else(|| io::Error::other(format!("it has no {META_FILE}")))?;
    Ok((meta, files))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const META: &str = r#"{"Name":"a","Metadata":{"Other":1},"Endpoints":{"docker":{}}}"#;

    /// The names are written as they are, which `tar::Builder` would refuse.
    fn archive(members: &[(&str, &str)]) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        for (name, content) in members {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_size(content.len() as u64);
            header.set_cksum();
            archive.append(&header, content.as_bytes()).unwrap();
        }
        archive.into_inner().unwrap()
    }

    #[test]
    fn what_other_tools_have_put_into_a_context_is_kept() {
        let bytes = archive(&[("./meta.json", META), ("tls/other/token", "x")]);
        // It ends with the last file's content, as Docker's do.
        let summary = read("f", &bytes[..=3 * 512]).unwrap().summary();
        assert_eq!(summary["Metadata"], json!({"Other": 1}));
        assert_eq!(summary["TLSMaterial"], json!({"other": ["token"]}));
    }

    #[test]
    fn what_is_no_context_is_refused() {
        let with = |name| archive(&[("meta.json", META), (name, "x")]);
        for (bytes, reason) in [
            (with("tls/../x"), "unexpected file \"tls/../x\""),
            (with("/tls/docker/x"), "unexpected file"),
            (with("tls/x"), "unexpected file"),
            (with("config.json"), "unexpected file"),
            (with("tls/docker/x")[..520].to_vec(), "is incomplete"),
            (archive(&[]), "it has no meta.json"),
            (archive(&[("meta.json", "[]")]), "does not describe"),
            (b"PK\x03\x04".to_vec(), "is a zip file"),
            (vec![0; MAX_BYTES + 1], "the limit is 10 MiB"),
        ] {
            let error = read("f", bytes.as_slice()).unwrap_err();
            assert!(error.contains(reason), "{reason}: {error}");
        }
    }
}
