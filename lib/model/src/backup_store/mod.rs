//! The content of the secret for backups: restic's variables, as `NAME=VALUE` lines.

mod key_files;

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use core::fmt;

use serde::{Deserialize, Serialize};

pub use self::key_files::KeyFile;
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
    #[error("line {0} has a value that a shell would read otherwise: put it in single quotes")]
    Ambiguous(usize),
    #[error("line {0} has a space beside its =, which a shell does not accept")]
    SpacedAssignment(usize),
    #[error(
        "it has Windows line endings, which a shell would take into the values: save it with LF endings"
    )]
    CarriageReturn,
    #[error(
        "it begins with a byte order mark, which a shell does not accept: save it as UTF-8 without BOM"
    )]
    ByteOrderMark,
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
    #[error("it sets both {0} and {0}_DATA")]
    PathAndContent(&'static str),
    #[error("{0} needs an address that begins with sftp:")]
    NotSftp(&'static str),
}

impl BackupStore {
    /// Reads a file for a new secret. A shell that sources it gets the same values, so plain restic
    /// opens the store with it.
    pub fn parse_strictly(bytes: &[u8]) -> Result<Self, InvalidStore> {
        let store = Self::parse(bytes)?;

        let text = str::from_utf8(bytes).map_err(|_| InvalidStore::NotText)?;
        if text.starts_with('\u{feff}') {
            return Err(InvalidStore::ByteOrderMark);
        }
        if text.contains('\r') {
            return Err(InvalidStore::CarriageReturn);
        }
        for (number, line) in statements(text) {
            check_shell_syntax(number, &line)?;
        }
        Ok(store)
    }

    /// Reads a stored secret, or the file of a recovery. It also takes forms that a shell reads
    /// otherwise, because stores have been created with the passwords that it finds in them.
    pub fn parse(bytes: &[u8]) -> Result<Self, InvalidStore> {
        // The file is a secret, so it arrives as it was saved. A shell reads no UTF-16.
        let (text, is_malformed) = encoding_rs::UTF_8.decode_with_bom_removal(bytes);
        if is_malformed || text.contains('\0') {
            return Err(InvalidStore::NotText);
        }

        let mut variables = BTreeMap::new();
        for (number, line) in statements(&text) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (name, value) = assignment(number, line)?;
            if !is_known(name) {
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
        let store = Self {
            address,
            password,
            variables,
        };
        store.check_key_files().map(|()| store)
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

    /// Whether rest-server would refuse the repositories. It serves two levels of directories
    /// (`MaxFolderDepth` in its source), and a repository's name is one.
    pub fn is_too_deep_for_rest_server(&self) -> bool {
        let url = self.address.strip_prefix("rest:");
        let url = url.and_then(|url| url.split_once("://"));
        url.is_some_and(|(_, location)| location.matches('/').count() >= 2)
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

fn is_known(name: &str) -> bool {
    [REPOSITORY, PASSWORD].contains(&name)
        || VARIABLES.iter().any(|(known, _)| *known == name)
        || KeyFile::of_variable(name).is_some()
}

/// The lines with their numbers. The content of a [`KeyFile`] in single quotes counts as one.
fn statements(text: &str) -> Vec<(usize, String)> {
    let opens_content = |line: &str| {
        let line = line.trim_start();
        let line = line.strip_prefix("export ").unwrap_or(line).trim_start();
        line.split_once("='").is_some_and(|(name, content)| {
            KeyFile::of_variable(name).is_some() && !content.contains('\'')
        })
    };

    let mut all: Vec<(usize, String)> = Vec::new();
    let mut is_open = false;
    for (number, line) in (1..).zip(text.lines()) {
        if let Some((_, statement)) = all.last_mut().filter(|_| is_open) {
            statement.extend(["\n", line]);
            is_open = !line.contains('\'');
        } else {
            all.push((number, line.into()));
            is_open = opens_content(line);
        }
    }
    all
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

/// Refuses a line from which a shell would not get what [`assignment`] gets.
fn check_shell_syntax(number: usize, line: &str) -> Result<(), InvalidStore> {
    const BLANKS: [char; 2] = [' ', '\t'];
    let line = line.trim_matches(BLANKS);
    if line.is_empty() || line.starts_with('#') {
        return Ok(());
    }

    let (name, value) = assignment(number, line)?;
    let line = line.strip_prefix("export ").unwrap_or(line);
    let after_name = line.trim_start_matches(BLANKS).strip_prefix(name);
    let typed = after_name
        .ok_or(InvalidStore::Line(number))?
        .strip_prefix('=')
        .filter(|typed| !typed.starts_with(BLANKS))
        .ok_or(InvalidStore::SpacedAssignment(number))?;

    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-+=/:.,@%".contains(&byte);
    let after_value = if let Some(quoted) = typed.strip_prefix(['"', '\'']) {
        quoted.get(value.len() + 1..)
    } else if value.bytes().all(is_plain) {
        typed.strip_prefix(value)
    } else {
        None
    };

    let is_comment =
        |rest: &str| rest.starts_with(BLANKS) && rest.trim_start_matches(BLANKS).starts_with('#');
    if after_value.is_some_and(|rest| rest.is_empty() || is_comment(rest)) {
        return Ok(());
    }
    Err(InvalidStore::Ambiguous(number))
}

#[cfg(test)]
mod tests {
    extern crate std;

    use std::process::Command;

    use proptest::prelude::*;

    use super::*;

    fn with(lines: &str) -> Result<BackupStore, InvalidStore> {
        BackupStore::parse(format!("RESTIC_REPOSITORY=s3:host/bucket/\n{lines}").as_bytes())
    }

    #[test]
    fn a_stored_file_is_read_as_people_save_it() {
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

    fn strictly(lines: &str) -> Result<BackupStore, InvalidStore> {
        BackupStore::parse_strictly(format!("{lines}\nRESTIC_REPOSITORY=/store\n").as_bytes())
    }

    /// The password that `sh` gets from some lines.
    fn read_by_shell(lines: &str) -> String {
        let script = format!("{lines}\nprintf %s \"$RESTIC_PASSWORD\"");
        let output = Command::new("sh").args(["-ec", &script]).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn a_new_file_that_a_shell_reads_otherwise_is_refused_and_a_stored_one_keeps_its_password() {
        use InvalidStore::{Ambiguous, ByteOrderMark, CarriageReturn, SpacedAssignment};
        for (line, stored, fault) in [
            ("RESTIC_PASSWORD=two words", "two words", Ambiguous(1)),
            ("RESTIC_PASSWORD=left;right", "left;right", Ambiguous(1)),
            ("RESTIC_PASSWORD=left&right", "left&right", Ambiguous(1)),
            ("RESTIC_PASSWORD=~/word", "~/word", Ambiguous(1)),
            ("RESTIC_PASSWORD='a'#b", "a", Ambiguous(1)),
            ("RESTIC_PASSWORD=a\u{a0}", "a", Ambiguous(1)),
            ("RESTIC_PASSWORD =a", "a", SpacedAssignment(1)),
            ("RESTIC_PASSWORD= a", "a", SpacedAssignment(1)),
            ("RESTIC_PASSWORD=a\r", "a", CarriageReturn),
            ("\u{feff}RESTIC_PASSWORD=a", "a", ByteOrderMark),
        ] {
            assert_eq!(strictly(line), Err(fault), "{line}");

            let file = format!("{line}\nRESTIC_REPOSITORY=/store");
            let store = BackupStore::parse(file.as_bytes()).unwrap();
            assert_eq!(store.password, stored);
        }
    }

    #[test]
    fn ordinary_files_are_accepted_with_the_password_that_a_shell_gets() {
        for lines in [
            "RESTIC_PASSWORD=q0K+x/7d_a-b.c,d:e@f%g==",
            "# keys\n\n  export RESTIC_PASSWORD='a $b; #ü' # why ",
            "RESTIC_PASSWORD=\"it's long\"\t# why",
            "AWS_SESSION_TOKEN=\nRESTIC_PASSWORD=a  # why",
        ] {
            assert_eq!(strictly(lines).unwrap().password, read_by_shell(lines));
        }
    }

    #[test]
    fn rest_server_has_room_for_one_directory_above_the_repositories() {
        for (address, is_too_deep) in [
            ("rest:https://me:key@host:8000/", false),
            ("rest:https://host/user/", false),
            ("rest:https://host/user/shop", true),
            ("s3:https://host/bucket/shop", false),
        ] {
            let text = format!("RESTIC_REPOSITORY={address}\nRESTIC_PASSWORD=a");
            let store = BackupStore::parse(text.as_bytes()).unwrap();
            assert_eq!(
                store.is_too_deep_for_rest_server(),
                is_too_deep,
                "{address}"
            );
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
            drop(strictly(&format!("RESTIC_PASSWORD={noise}")));
        }

        #[test]
        fn a_shell_gets_the_same_password_from_every_new_file(
            line in "(export )?RESTIC_PASSWORD=['\"]?[a-c=:#~*$ \t\u{a0}]{1,3}['\"]?( ?#x)?"
        ) {
            if let Ok(store) = strictly(&line) {
                prop_assert_eq!(store.password, read_by_shell(&line));
            }
        }
    }
}
