//! The program that a service runs: its kind, and the hash by which two services that write to a
//! volume count as replicas of one.

use alloc::{format, string::String, vec::Vec};

use crate::{
    hash,
    image_reference::ImageReference,
    types::{ContainerSpec, ProgramKind, Task},
};

/// The servers that the images of databases run by default.
const DATABASES: [&str; 6] = [
    "etcd", "influxd", "mariadbd", "mongod", "mysqld", "postgres",
];

const MEMORY_STORES: [&str; 2] = ["redis-server", "valkey-server"];

const PROXIES: [&str; 4] = ["caddy", "haproxy", "nginx", "traefik"];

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
    command.starts_with('-') || kind_of_script(command).is_database()
}

/// Whether a container runs its image's default command, with at most options of its own.
pub fn tunes_image_command(container: &ContainerSpec) -> bool {
    let first = container.args.first();
    container.command.is_empty() && first.is_none_or(|word| word.starts_with('-'))
}

/// The kind of the program that a command line starts, also through a shell or an entrypoint script.
pub fn kind_of_command(words: &[String]) -> ProgramKind {
    kind_of_script(&words.join("\0"))
}

/// The kind of a task's program, by its own command or else by its node's report.
pub fn kind_of_task(task: &Task) -> ProgramKind {
    let own = kind_of_spec(&task.spec.container);
    match &task.status.container {
        Some(container) if own.is_other() => container.program_kind,
        Some(_) | None => own,
    }
}

/// The kind of the program that a specification names. Only a node knows the image's default.
pub(super) fn kind_of_spec(container: &ContainerSpec) -> ProgramKind {
    if tunes_image_command(container) {
        return ProgramKind::Other;
    }
    kind_of_command(&[&container.command[..], &container.args].concat())
}

/// A script that starts anything beside a proxy is none, because the other program may have data.
fn kind_of_script(command: &str) -> ProgramKind {
    let script = command.replace("\\\n", " ");
    let statements = script.split([';', '&', '|', '\n']);
    let programs: Vec<&str> = statements.filter_map(program_of).collect();

    match programs[..] {
        _ if programs.iter().any(|name| DATABASES.contains(name)) => ProgramKind::Database,
        _ if programs.iter().any(|name| MEMORY_STORES.contains(name)) => ProgramKind::MemoryStore,
        [only] if PROXIES.contains(&only) => ProgramKind::Proxy,
        _ => ProgramKind::Other,
    }
}

/// The name of the program that a statement of a script starts.
fn program_of(statement: &str) -> Option<&str> {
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
            return Some(name);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{ProgramKind, is_own_command, kind_of_script};

    #[test]
    fn a_proxy_is_one_only_if_its_command_starts_nothing_else() {
        for (command, kind) in [
            ("/entrypoint.sh\0traefik", ProgramKind::Proxy),
            (
                "/docker-entrypoint.sh\0nginx\0-g\0daemon off;",
                ProgramKind::Proxy,
            ),
            (
                "caddy\0run\0--config\0/etc/caddy/Caddyfile",
                ProgramKind::Proxy,
            ),
            (
                "docker-entrypoint.sh\0haproxy\0-f\0/etc/haproxy.cfg",
                ProgramKind::Proxy,
            ),
            (
                "sh\0-c\0php-fpm -D && nginx -g 'daemon off;'",
                ProgramKind::Other,
            ),
            ("sh\0-c\0redis-server & nginx", ProgramKind::MemoryStore),
            ("certbot\0--nginx", ProgramKind::Other),
        ] {
            assert_eq!(kind_of_script(command), kind, "{command}");
        }
    }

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
