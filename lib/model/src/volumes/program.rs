//! The hash by which two services that write to a volume count as replicas of one.

use alloc::{format, string::String};

use crate::{hash, image_reference::ImageReference, types::ContainerSpec};

/// The servers that the images of databases run by default.
const DATABASES: [&str; 8] = [
    "etcd",
    "influxd",
    "mariadbd",
    "mongod",
    "mysqld",
    "postgres",
    "redis-server",
    "valkey-server",
];

/// Programs that run the rest of their command line.
const WRAPPERS: [&str; 8] = [
    "ash",
    "bash",
    "dumb-init",
    "env",
    "exec",
    "numactl",
    "sh",
    "tini",
];

/// Wrappers whose first argument is an account.
const USER_SWITCHES: [&str; 3] = ["gosu", "su", "su-exec"];

pub(super) fn program(container: &ContainerSpec, target: &str, subpath: &str) -> u64 {
    let image = ImageReference::parse(&container.image);
    let repository = image.map_or_else(|_| container.image.clone(), |it| it.familiar_name());
    let mut command = [&container.command[..], &container.args]
        .concat()
        .join("\0");
    if is_own_command(&command) {
        command = String::new();
    }
    let text = format!("{repository}\n{command}\n{target}\n{subpath}");
    hash::of_bytes(&[text.as_bytes()])
}

/// Whether the command only tunes or wraps the one of the image.
fn is_own_command(command: &str) -> bool {
    let script = command.replace("\\\n", " ");
    script.starts_with('-') || script.split([';', '&', '|', '\n']).any(starts_database)
}

fn starts_database(statement: &str) -> bool {
    let mut words = statement
        .split(['\0', ' ', '\t', '"', '\''])
        .filter(|it| !it.is_empty());
    let mut is_substituting = false;
    while let Some(word) = words.next() {
        let name = word.rsplit('/').next().unwrap_or(word);
        let is_wrapper = WRAPPERS.contains(&name) || name.contains("entrypoint");
        if is_substituting || word.contains("$(") {
            is_substituting = !word.contains(')');
        } else if USER_SWITCHES.contains(&name) {
            words.find(|it| !it.starts_with('-'));
        } else if !is_wrapper && !word.starts_with('-') && !word.contains('=') {
            return DATABASES.contains(&name);
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::is_own_command;

    #[test]
    fn a_wrapped_server_is_the_images_own_command_and_a_client_is_not() {
        for server in [
            "docker-entrypoint.sh\0postgres\0-c\0fsync=on",
            "/bin/sh\0-c\0redis-server --requirepass \"$(cat /run/secrets/pw)\"",
            "bash\0-ec\0chmod 400 /key && exec /usr/local/bin/docker-entrypoint.sh mongod",
            "sh\0-c\0PW=\"$(cat /run/secrets/pw)\" exec gosu mysql \\\n mariadbd",
            "sh\0-c\0set -e\nsu - postgres -c 'postgres -D /data'",
        ] {
            assert!(is_own_command(server), "{server}");
        }
        for client in [
            "pg_dump\0-U\0postgres",
            "gosu\0postgres\0pg_basebackup",
            "sh\0-c\0while sleep 1h; do pg_dump -h postgres \\\n -U postgres | gzip; done",
            "sh\0-c\0PGUSER=postgres psql postgres",
            "sh\0-c\0chown -R postgres /data; tar c /var/lib/etcd",
        ] {
            assert!(!is_own_command(client), "{client}");
        }
    }
}
