//! The content of the secret for backups: restic's variables, as `NAME=VALUE` lines.

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString as _},
};
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::types::Repository;

/// The variable with the address below which the repositories are.
pub const REPOSITORY: &str = "RESTIC_REPOSITORY";
/// The variable with the operator's password, which opens all repositories.
pub const PASSWORD: &str = "RESTIC_PASSWORD";

/// The further variables that restic gets, and whether each is a key. None of them runs a command.
const VARIABLES: [(&str, bool); 19] = [
    ("AWS_ACCESS_KEY_ID", true),
    ("AWS_DEFAULT_REGION", false),
    ("AWS_SECRET_ACCESS_KEY", true),
    ("AWS_SESSION_TOKEN", true),
    ("AZURE_ACCOUNT_KEY", true),
    ("AZURE_ACCOUNT_NAME", false),
    ("AZURE_ACCOUNT_SAS", true),
    ("AZURE_ENDPOINT_SUFFIX", false),
    ("B2_ACCOUNT_ID", true),
    ("B2_ACCOUNT_KEY", true),
    ("GOOGLE_APPLICATION_CREDENTIALS", false),
    ("GOOGLE_PROJECT_ID", false),
    ("HTTPS_PROXY", true),
    ("RESTIC_CACERT", false),
    ("RESTIC_COMPRESSION", false),
    ("RESTIC_PACK_SIZE", false),
    ("RESTIC_REST_PASSWORD", true),
    ("RESTIC_REST_USERNAME", false),
    ("RESTIC_TLS_CLIENT_CERT", false),
];

/// The beginnings of the addresses that restic opens without a program of the user's choice.
const BACKENDS: [&str; 8] = [
    "s3:", "b2:", "azure:", "gs:", "rest:", "sftp:", "local:/", "/",
];

/// The access to the store.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupStore {
    /// The value of [`REPOSITORY`], without a final slash.
    pub address: String,
    /// The value of [`PASSWORD`]. Empty in a job that a worker may get.
    pub password: String,
    pub variables: BTreeMap<String, String>,
}

impl fmt::Debug for BackupStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupStore").finish_non_exhaustive()
    }
}

/// The fault of a file. No message quotes a value, or a line that may be one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidStore {
    #[error("it is not UTF-8 text")]
    NotText,
    #[error("line {0} is not NAME=VALUE")]
    Line(usize),
    #[error("line {0} has a quote that is not closed at its end")]
    Quote(usize),
    #[error(
        "line {0} has an unquoted $, `, \\ or quote, which a shell would read otherwise: put the value in single quotes"
    )]
    Ambiguous(usize),
    #[error("{0} is set twice")]
    Twice(String),
    #[error(
        "the variable {0} is not supported: the manual's page on off-site backups lists those that are"
    )]
    Unknown(String),
    #[error("it does not set {0}")]
    Missing(&'static str),
    #[error("{REPOSITORY} must begin with s3:, b2:, azure:, gs:, rest:, sftp: or /")]
    Backend,
}

impl BackupStore {
    /// Reads a file. Each value is the one that a shell gets, so plain restic can use the same file.
    pub fn parse(bytes: &[u8]) -> Result<Self, InvalidStore> {
        // The file is a secret, so it arrives as it was saved. A shell reads no UTF-16.
        let (text, is_malformed) = encoding_rs::UTF_8.decode_with_bom_removal(bytes);
        if is_malformed || text.contains('\0') {
            return Err(InvalidStore::NotText);
        }

        let mut variables = BTreeMap::new();
        for (number, line) in (1..).zip(text.lines()) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (name, value) = assignment(number, line)?;
            if ![REPOSITORY, PASSWORD].contains(&name) && VARIABLES.iter().all(|it| it.0 != name) {
                return Err(InvalidStore::Unknown(name.into()));
            }
            if variables.insert(name.into(), value.into()).is_some() {
                return Err(InvalidStore::Twice(name.into()));
            }
        }
        let mut take = |name| {
            let value = variables.remove(name).filter(|it: &String| !it.is_empty());
            value.ok_or(InvalidStore::Missing(name))
        };
        let (address, password) = (take(REPOSITORY)?, take(PASSWORD)?);
        let address = address.trim_end_matches('/').to_string();
        if !BACKENDS.iter().any(|it| address.starts_with(it)) {
            return Err(InvalidStore::Backend);
        }
        Ok(Self {
            address,
            password,
            variables,
        })
    }

    /// The directory of a store that the hosts have mounted.
    pub fn directory(&self) -> Option<&str> {
        let path = self.address.strip_prefix("local:").unwrap_or(&self.address);
        path.starts_with('/').then_some(path)
    }

    /// The address of one repository.
    pub fn address_of(&self, repository: &Repository) -> String {
        let address = &self.address;
        // These backends put a colon between the bucket and the path.
        let bucket = ["b2:", "azure:", "gs:"].map(|it| address.strip_prefix(it));
        let lacks_path = bucket.iter().flatten().any(|it| !it.contains(':'));
        let separator = if lacks_path { ":/" } else { "/" };
        format!("{address}{separator}{repository}")
    }

    /// Replaces the keys in a message of restic.
    pub fn redact(&self, text: &str) -> String {
        let keys = VARIABLES.iter().filter(|it| it.1);
        let keys = keys.filter_map(|it| self.variables.get(it.0).map(String::as_str));
        let user = (self.address.split_once("://")).and_then(|it| it.1.rsplit_once('@'));
        let in_address = user.and_then(|it| Some(it.0.split_once(':')?.1));
        let all = keys.chain([self.password.as_str()]).chain(in_address);
        all.filter(|it| !it.is_empty())
            .fold(text.into(), |text: String, key| text.replace(key, "***"))
    }
}

fn assignment(number: usize, line: &str) -> Result<(&str, &str), InvalidStore> {
    let line = line.strip_prefix("export ").unwrap_or(line).trim_start();
    let is_name = |name: &str| {
        name.contains('_')
            && name
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || it == b'_')
    };
    let (name, rest) = (line.split_once('=').filter(|it| is_name(it.0.trim_end())))
        .ok_or(InvalidStore::Line(number))?;
    let (name, rest) = (name.trim_end(), rest.trim_start());
    let (value, special): (_, &[char]) = if let Some(quote @ ('"' | '\'')) = rest.chars().next() {
        let is_end = |after: &str| after.is_empty() || after.trim_start().starts_with('#');
        let quoted = rest[1..].split_once(quote).filter(|it| is_end(it.1));
        let special: &[char] = if quote == '"' { &['$', '`', '\\'] } else { &[] };
        (quoted.ok_or(InvalidStore::Quote(number))?.0, special)
    } else {
        let value = rest.split_once(" #").map_or(rest, |it| it.0.trim_end());
        (value, &['$', '`', '\\', '"', '\''])
    };
    if value.contains(special) {
        return Err(InvalidStore::Ambiguous(number));
    }
    Ok((name, value))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn with(lines: &str) -> Result<BackupStore, InvalidStore> {
        BackupStore::parse(format!("RESTIC_REPOSITORY=s3:host/bucket/\n{lines}").as_bytes())
    }

    #[test]
    fn a_file_is_read_as_people_save_it() {
        let text = "\u{feff}# keys\r\nexport RESTIC_REPOSITORY = \"b2:bucket\"\r\n\r\nRESTIC_PASSWORD='a $b#=' # why\r\nB2_ACCOUNT_KEY=k#1 # why";
        let store = BackupStore::parse(text.as_bytes()).unwrap();
        assert_eq!(store.password, "a $b#=");
        assert_eq!(store.variables["B2_ACCOUNT_KEY"], "k#1");
        assert_eq!(store.address_of(&Repository::State), "b2:bucket:/state");
        let volume = Repository::Volume("data".into());
        let address = with("RESTIC_PASSWORD=a").unwrap().address_of(&volume);
        assert_eq!(address, "s3:host/bucket/volume-data");
    }

    #[test]
    fn a_faulty_file_is_refused_without_its_values() {
        use InvalidStore::{Ambiguous, Backend, Line, Missing, NotText, Quote, Twice, Unknown};
        for (lines, expected) in [
            ("", Missing(PASSWORD)),
            ("RESTIC_PASSWORD=", Missing(PASSWORD)),
            ("hunter2", Line(2)),
            ("aHVudGVyMg==", Line(2)),
            ("RESTIC_PASSWORD='a", Quote(2)),
            ("RESTIC_PASSWORD=a$b", Ambiguous(2)),
            ("RESTIC_PASSWORD=\"$(id)\"", Ambiguous(2)),
            ("RESTIC_REPOSITORY=/x", Twice(REPOSITORY.into())),
            (
                "RESTIC_PASSWORD_COMMAND=id",
                Unknown("RESTIC_PASSWORD_COMMAND".into()),
            ),
            ("LD_PRELOAD=/x.so", Unknown("LD_PRELOAD".into())),
            ("R\0E\0", NotText),
        ] {
            assert_eq!(with(lines), Err(expected), "{lines}");
        }
        for address in ["rclone:remote:x", "relative", "/"] {
            let text = format!("RESTIC_REPOSITORY={address}\nRESTIC_PASSWORD=a");
            assert_eq!(BackupStore::parse(text.as_bytes()), Err(Backend));
        }
    }

    #[test]
    fn messages_lose_the_keys() {
        let text = "RESTIC_REPOSITORY=rest:https://me:one@host\nRESTIC_PASSWORD=two\nAWS_SECRET_ACCESS_KEY=three\nAWS_DEFAULT_REGION=four";
        let store = BackupStore::parse(text.as_bytes()).unwrap();
        assert_eq!(store.redact("one two three four"), "*** *** *** four");
    }

    proptest! {
        #[test]
        fn single_quotes_keep_any_password(password in "[^'\r\n\0]+", noise in ".*") {
            let store = with(&format!("RESTIC_PASSWORD='{password}'")).unwrap();
            prop_assert_eq!(store.password, password);
            drop(with(&format!("RESTIC_PASSWORD={noise}")));
        }
    }
}
