//! Docker's contexts, and which engine a command acts on. A context is a name for an address with
//! its TLS files; `store` keeps them where Docker's client does. The context `default` is in no
//! file: `choice` makes it from flags and variables, and decides which context is in use.

pub(crate) mod archive;
mod choice;
mod engines;
mod store;

use std::collections::BTreeMap;

use serde_json::{Value, json};

pub use self::choice::Environment;
pub(crate) use self::choice::{Choice, Source};
pub(crate) use self::engines::Engines;
use crate::client::{Client, Tls};
use crate::error::CliError;

pub(crate) const DEFAULT: &str = "default";
/// The endpoint of a context that is an engine. Other tools have added their own.
const ENDPOINT: &str = "docker";
/// Its TLS files: the roots, the client's certificate, and the client's key.
pub(crate) const TLS_FILES: [&str; 3] = ["ca.pem", "cert.pem", "key.pem"];
const META_FILE: &str = "meta.json";

/// The contents of TLS files, by endpoint and name.
type Files = BTreeMap<String, BTreeMap<String, Vec<u8>>>;

#[derive(derive_more::Debug)]
pub(crate) struct Context {
    /// The object in `meta.json`, with all that other tools have put there.
    meta: Value,
    #[debug(skip)]
    files: Files,
}

impl Context {
    /// `contents` are those of [`TLS_FILES`].
    pub(crate) fn new(host: &str, skip_verify: bool, contents: [Option<Vec<u8>>; 3]) -> Self {
        let endpoint = json!({"Host": host, "SkipTLSVerify": skip_verify});
        let mut files = Files::new();
        for (name, content) in TLS_FILES.into_iter().zip(contents) {
            if let Some(content) = content {
                let of_engine = files.entry(ENDPOINT.to_owned()).or_default();
                of_engine.insert(name.to_owned(), content);
            }
        }
        let meta = json!({"Name": DEFAULT, "Metadata": {}, "Endpoints": {ENDPOINT: endpoint}});
        Self { meta, files }
    }

    fn parse(meta: &[u8], files: Files) -> Result<Self, String> {
        let meta: Value = serde_json::from_slice(meta).map_err(|error| error.to_string())?;
        if !meta.is_object() || !(meta["Metadata"].is_object() || meta["Metadata"].is_null()) {
            return Err("it does not describe a context".to_owned());
        }
        Ok(Self { meta, files })
    }

    pub(crate) fn name(&self) -> &str {
        self.meta["Name"].as_str().unwrap_or_default()
    }

    pub(crate) fn description(&self) -> &str {
        let text = self.meta["Metadata"]["Description"].as_str();
        text.unwrap_or_default()
    }

    pub(crate) fn describe(&mut self, text: &str) {
        self.meta["Metadata"]["Description"] = text.into();
    }

    pub(crate) fn host(&self) -> Result<&str, CliError> {
        let host = self.meta["Endpoints"][ENDPOINT]["Host"].as_str();
        host.ok_or_else(|| CliError::refused("cannot find docker endpoint in context"))
    }

    /// What `context inspect` shows, which names the TLS files without their contents.
    pub(crate) fn summary(&self) -> Value {
        let names = self.files.iter();
        let names = names.map(|(endpoint, files)| (endpoint, files.keys().collect::<Vec<_>>()));
        let mut summary = self.meta.clone();
        summary["TLSMaterial"] = json!(names.collect::<BTreeMap<_, _>>());
        summary
    }

    /// As in Docker, any TLS file turns TLS on, and so does `SkipTLSVerify`.
    pub(crate) fn client(&self) -> Result<Client, CliError> {
        let files = self.files.get(ENDPOINT);
        let contents = TLS_FILES.map(|name| Some(files?.get(name)?.as_slice()));
        let skip_verify = self.meta["Endpoints"][ENDPOINT]["SkipTLSVerify"] == true;
        let [ca, certificate, key] = contents;
        let tls = Tls {
            ca,
            certificate,
            key,
            skip_verify,
        };
        let has_tls = skip_verify || files.is_some();
        Client::with_tls(self.host()?, has_tls.then_some(tls))
    }
}

/// Docker's rule for the name of a new context.
fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "_.+-".contains(letter);
    let begins_well = name.starts_with(|letter: char| letter.is_ascii_alphanumeric());
    match name {
        DEFAULT => Err(format!("{DEFAULT:?} is a reserved context name")),
        _ if name.len() > 1 && begins_well && name.chars().all(is_allowed) => Ok(()),
        _ => Err(format!(
            "context name {name:?} is invalid, names are validated against regexp \
             \"^[a-zA-Z0-9][a-zA-Z0-9_.+-]+$\""
        )),
    }
}
