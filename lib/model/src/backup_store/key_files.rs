//! The files that open a store. The secret carries their contents, or the hosts must have them.

use alloc::{format, string::String, vec::Vec};

use super::{BackupStore, InvalidStore};

/// A file that restic or its ssh reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyFile {
    GoogleCredentials,
    CaCertificate,
    ClientCertificate,
    SshKey,
    SshKnownHosts,
}

impl KeyFile {
    const ALL: [Self; 5] = [
        Self::GoogleCredentials,
        Self::CaCertificate,
        Self::ClientCertificate,
        Self::SshKey,
        Self::SshKnownHosts,
    ];

    /// The file whose content a variable has.
    pub fn of_variable(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|file| file.variable() == name)
    }

    /// The secret's variable with the content.
    pub const fn variable(self) -> &'static str {
        match self {
            Self::GoogleCredentials => "GOOGLE_APPLICATION_CREDENTIALS_DATA",
            Self::CaCertificate => "RESTIC_CACERT_DATA",
            Self::ClientCertificate => "RESTIC_TLS_CLIENT_CERT_DATA",
            Self::SshKey => "SSH_KEY_DATA",
            Self::SshKnownHosts => "SSH_KNOWN_HOSTS_DATA",
        }
    }

    /// restic's variable with the path. ssh takes its files as options.
    pub const fn path_variable(self) -> Option<&'static str> {
        match self {
            Self::GoogleCredentials => Some("GOOGLE_APPLICATION_CREDENTIALS"),
            Self::CaCertificate => Some("RESTIC_CACERT"),
            Self::ClientCertificate => Some("RESTIC_TLS_CLIENT_CERT"),
            Self::SshKey | Self::SshKnownHosts => None,
        }
    }
}

impl BackupStore {
    /// The files that the secret carries, with their contents.
    pub fn key_files(&self) -> impl Iterator<Item = (KeyFile, &str)> {
        let with_content = |file: KeyFile| Some((file, self.value(file.variable())?));
        KeyFile::ALL.into_iter().filter_map(with_content)
    }

    /// The files that a new host needs beside the secret, each with the variable that could carry it.
    pub fn host_files(&self) -> Vec<String> {
        let describe = |file: KeyFile| {
            let what = match file.path_variable() {
                Some(variable) => self.value(variable)?,
                None if !self.is_sftp() || self.value(file.variable()).is_some() => return None,
                None if file == KeyFile::SshKey => "root's SSH key",
                None => "the server's line in known_hosts",
            };
            Some(format!("{what} ({} can carry it)", file.variable()))
        };
        KeyFile::ALL.into_iter().filter_map(describe).collect()
    }

    /// Refuses content that would not be used.
    pub(super) fn check_key_files(&self) -> Result<(), InvalidStore> {
        for (file, _) in self.key_files() {
            match file.path_variable() {
                Some(path) if self.value(path).is_some() => {
                    return Err(InvalidStore::PathAndContent(path));
                }
                None if !self.is_sftp() => return Err(InvalidStore::NotSftp(file.variable())),
                Some(_) | None => {}
            }
        }
        Ok(())
    }

    fn is_sftp(&self) -> bool {
        self.address.starts_with("sftp:")
    }

    fn value(&self, variable: &str) -> Option<&str> {
        let value = self.variables.get(variable).map(String::as_str);
        value.filter(|value| !value.is_empty())
    }
}

#[cfg(test)]
mod tests {
    extern crate std;

    use std::process::Command;

    use proptest::prelude::*;

    use super::*;

    fn file(address: &str, lines: &str) -> String {
        format!("RESTIC_REPOSITORY={address}\n{lines}\nRESTIC_PASSWORD=a\n")
    }

    fn parse(address: &str, lines: &str) -> Result<BackupStore, InvalidStore> {
        BackupStore::parse_strictly(file(address, lines).as_bytes())
    }

    #[test]
    fn the_files_that_the_secret_does_not_carry_are_listed() {
        let key = "root's SSH key (SSH_KEY_DATA can carry it)";
        let host = "the server's line in known_hosts (SSH_KNOWN_HOSTS_DATA can carry it)";
        let path = "/etc/ca.pem (RESTIC_CACERT_DATA can carry it)";
        for (address, lines, expected) in [
            ("s3:host/bucket", "", &[][..]),
            ("s3:host/bucket", "RESTIC_CACERT=/etc/ca.pem", &[path]),
            ("s3:host/bucket", "RESTIC_CACERT_DATA='a\nb'", &[]),
            ("sftp:host:/shop", "", &[key, host]),
            ("sftp:host:/shop", "SSH_KEY_DATA=a", &[host]),
            ("sftp:host:/", "SSH_KEY_DATA=a\nSSH_KNOWN_HOSTS_DATA=b", &[]),
        ] {
            assert_eq!(parse(address, lines).unwrap().host_files(), expected);
        }
    }

    #[test]
    fn content_is_refused_if_it_is_unused_or_not_closed_and_a_password_has_one_line() {
        use InvalidStore::{Line, NotSftp, PathAndContent, Quote};
        for (lines, expected) in [
            ("SSH_KEY_DATA=a", NotSftp("SSH_KEY_DATA")),
            (
                "RESTIC_CACERT=/ca\nRESTIC_CACERT_DATA=a",
                PathAndContent("RESTIC_CACERT"),
            ),
            ("RESTIC_CACERT_DATA='a\nb", Quote(2)),
            ("RESTIC_CACERT_DATA='a\nb'\nc", Line(4)),
            ("RESTIC_REST_PASSWORD='a\nb'", Quote(2)),
        ] {
            assert_eq!(parse("gs:bucket", lines), Err(expected), "{lines}");
        }
    }

    proptest! {
        #[test]
        fn a_shell_gets_the_same_content(content in "[a-b #=\"{$\\\\\n]{1,12}") {
            let lines = format!("export GOOGLE_APPLICATION_CREDENTIALS_DATA='{content}' # it's");
            let store = parse("gs:bucket", &lines).unwrap();
            let carried: Vec<_> = store.key_files().collect();
            prop_assert_eq!(carried, [(KeyFile::GoogleCredentials, content.as_str())]);

            let print = "printf %s \"$GOOGLE_APPLICATION_CREDENTIALS_DATA\"";
            let script = file("gs:bucket", &lines) + print;
            let output = Command::new("sh").args(["-ec", &script]).output().unwrap();
            prop_assert_eq!(output.stdout, content.as_bytes());
        }
    }
}
