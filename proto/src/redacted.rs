//! Debug output of messages that contain tokens, keys or users' secrets, without these.

use std::fmt;

use crate::wire;

macro_rules! hidden {
    ($($message:ident)*) => {$(
        impl fmt::Debug for wire::$message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($message)).finish_non_exhaustive()
            }
        }
    )*};
}

hidden!(UnlockKey UnlockRequest NodeKey FileSpec FileInfo AssignmentsPart);
hidden!(BackupCall BackupStore BackupRequest RestoreRequest SecretReply);

impl fmt::Debug for wire::secret_reply::Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kind").finish_non_exhaustive()
    }
}

impl fmt::Debug for wire::RootCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RootCa")
            .field("cert_digest", &self.cert_digest)
            .field("rotation", &self.rotation)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for wire::IssueNodeCertificateRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IssueNodeCertificateRequest")
            .field("availability", &self.availability)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for wire::UpdateClusterRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UpdateClusterRequest")
            .field("version", &self.version)
            .field("spec", &self.spec)
            .field("rotate_worker_token", &self.rotate_worker_token)
            .field("rotate_manager_token", &self.rotate_manager_token)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The debug output contains no token and no key, even if the message is nested in another one.
    /// This covers all messages for which build.rs generates no `Debug`.
    #[test]
    fn tokens_and_keys_are_not_printed() {
        let secret = || "geheim".to_owned();
        let bytes = || b"geheim".to_vec();
        let cluster = wire::Cluster {
            root_ca: Some(wire::RootCa {
                worker_secret: secret(),
                manager_secret: secret(),
                ..wire::RootCa::default()
            }),
            ..wire::Cluster::default()
        };
        let issue = wire::IssueNodeCertificateRequest {
            token: secret(),
            ..wire::IssueNodeCertificateRequest::default()
        };
        let update = wire::UpdateClusterRequest {
            signing_ca_key: secret(),
            ..wire::UpdateClusterRequest::default()
        };
        let shown = wire::UnlockKey {
            unlock_key: bytes(),
        };
        let unlock = wire::UnlockRequest {
            unlock_key: bytes(),
        };
        let node = wire::NodeKey {
            id: 1,
            key: bytes(),
        };
        let create = wire::CreateFileRequest {
            kind: 1,
            spec: Some(wire::FileSpec {
                data: bytes(),
                ..wire::FileSpec::default()
            }),
        };
        let assigned = wire::FileInfo {
            data: bytes(),
            ..wire::FileInfo::default()
        };
        let sent = wire::ManagerMessage {
            kind: Some(wire::manager_message::Kind::Assignments(
                wire::AssignmentsPart {
                    upserts: vec![bytes().into()],
                    ..wire::AssignmentsPart::default()
                },
            )),
        };
        let fetched = wire::SecretReply {
            kind: Some(wire::secret_reply::Kind::Value(bytes())),
        };
        let of_bytes = format!("{:?}", bytes());
        for text in [
            format!("{cluster:?}"),
            format!("{issue:?}"),
            format!("{update:#?}"),
            format!("{shown:?}"),
            format!("{unlock:?}"),
            format!("{node:?}"),
            format!("{create:?}"),
            format!("{assigned:?}"),
            format!("{sent:?}"),
            format!("{fetched:?}"),
        ] {
            assert!(!text.contains("geheim"), "{text}");
            assert!(!text.contains(of_bytes.trim_matches(['[', ']'])), "{text}");
        }
    }
}
