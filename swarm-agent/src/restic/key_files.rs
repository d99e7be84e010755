//! Hands restic the files whose contents the secret carries. They last as long as the job's
//! temporary directory.

use std::{
    ffi::OsString,
    fs::OpenOptions,
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use swarm_model::backup_store::{BackupStore, KeyFile};

/// The options and variables with which restic opens a store, apart from its address and password.
pub(super) struct StoreAccess {
    pub(super) options: Vec<String>,
    pub(super) variables: Vec<(String, OsString)>,
}

impl std::fmt::Debug for StoreAccess {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StoreAccess").finish_non_exhaustive()
    }
}

impl StoreAccess {
    /// Writes the files into a private directory, which restic gets as `TMPDIR`.
    pub(super) fn prepare(store: &BackupStore, directory: &Path) -> io::Result<Self> {
        let plain = store.variables.iter();
        let plain = plain.filter(|(name, _)| KeyFile::of_variable(name).is_none());
        let mut variables: Vec<_> = plain
            .map(|(name, value)| (name.clone(), value.into()))
            .collect();
        variables.push(("TMPDIR".into(), directory.into()));

        let mut ssh = Vec::new();
        for (file, content) in store.key_files() {
            let path = directory.join(file.variable());
            write_private(&path, content)?;
            variables.extend(file.path_variable().map(|name| (name.into(), path.into())));
            ssh.extend(ssh_options(file));
        }

        let options = (!ssh.is_empty()).then(|| format!("--option=sftp.args={}", ssh.join(" ")));
        Ok(Self {
            options: Vec::from_iter(options),
            variables,
        })
    }
}

/// ssh expands the variable (from OpenSSH 8.4 on), so the path passes none of the three parsers
/// that would split it at a space or a comma.
fn ssh_options(file: KeyFile) -> Option<String> {
    let (option, further) = match file {
        KeyFile::SshKey => ("IdentityFile", "IdentitiesOnly=yes"),
        KeyFile::SshKnownHosts => ("UserKnownHostsFile", "StrictHostKeyChecking=yes"),
        KeyFile::GoogleCredentials | KeyFile::CaCertificate | KeyFile::ClientCertificate => {
            return None;
        }
    };
    let name = file.variable();
    Some(format!("-o{option}=${{TMPDIR}}/{name} -o{further}"))
}

/// ssh refuses a key that others can read, and one without a final newline.
fn write_private(path: &Path, content: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    writeln!(file, "{}", content.trim())
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, fs};

    use super::*;

    #[test]
    fn restic_gets_the_path_of_a_carried_file_and_that_of_a_provisioned_one() {
        let file = "RESTIC_REPOSITORY=gs:bucket\nRESTIC_PASSWORD=a\nRESTIC_CACERT=/etc/ca.pem\n\
            GOOGLE_APPLICATION_CREDENTIALS_DATA='{\n}'";
        let store = BackupStore::parse(file.as_bytes()).unwrap();
        let directory = tempfile::tempdir().unwrap();

        let access = StoreAccess::prepare(&store, directory.path()).unwrap();

        assert_eq!(access.options, [""; 0]);
        let variables = BTreeMap::from_iter(access.variables);
        let credentials = "GOOGLE_APPLICATION_CREDENTIALS";
        assert!(
            variables
                .keys()
                .eq([credentials, "RESTIC_CACERT", "TMPDIR"])
        );
        assert_eq!(variables["RESTIC_CACERT"], "/etc/ca.pem");
        assert_eq!(fs::read(&variables[credentials]).unwrap(), b"{\n}\n");
    }
}
