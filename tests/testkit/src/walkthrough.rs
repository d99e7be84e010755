//! The images of the walkthrough, made of this machine's files: busybox as `alpine`, PostgreSQL as
//! `postgres`, and a small web site that keeps its visits in a database in the place of `drupal`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Context as _;

use crate::{
    lab::{Lab, Layer, Start, busybox, copy_from_with_libraries, find_binary, write_script},
    netns::run,
};

/// As in the official image: the first start makes the database, with the password that the
/// environment gives.
const DATABASE: &str = r#"#!/bin/sh
set -e
export PGDATA=/var/lib/postgresql/data
if [ ! -e "$PGDATA/PG_VERSION" ]; then
    echo "${POSTGRES_PASSWORD:?is not set}" >/tmp/password
    initdb --username=postgres --pwfile=/tmp/password --auth=scram-sha-256 --locale=C --encoding=UTF8 --no-sync
    echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
fi
exec postgres -c listen_addresses='*' -c unix_socket_directories=/tmp
"#;

/// Is set up by its page: `/?database=HOST&password=PASSWORD`. Every further request counts as a
/// visit.
const SITE: &str = r#"#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
exec 2>&1
if [ -n "$QUERY_STRING" ]; then
    echo "$QUERY_STRING" | tr '&' '\n' >/tmp/settings
    statement='create table visits (at timestamptz)'
else
    statement='insert into visits values (now()); select count(*) from visits'
fi
[ -e /tmp/settings ] || { echo "no database yet"; exit; }
. /tmp/settings
answer=$(PGPASSWORD=$password PGCONNECT_TIMEOUT=15 psql -h "$database" -U postgres -qtAc "$statement") || { echo "$answer"; exit; }
echo "visits in the database at $database: ${answer:-0}"
"#;

/// Pushes the three images to the lab's registry.
pub fn push(lab: &Lab) -> anyhow::Result<()> {
    let shell = ["/bin/sh"];
    push_one(lab, "alpine", &[], &shell, "")?;
    push_postgres(lab)?;
    let httpd = ["httpd", "-f", "-p", "0.0.0.0:80", "-h", "/www"];
    push_one(lab, "drupal", &["psql"], &httpd, "")
}

/// Pushes the image `postgres`.
pub fn push_postgres(lab: &Lab) -> anyhow::Result<()> {
    push_postgres_as(lab, "postgres")
}

/// Pushes that image as `REPOSITORY[:TAG]`.
pub fn push_postgres_as(lab: &Lab, name: &str) -> anyhow::Result<()> {
    let programs = ["postgres", "initdb", "psql"];
    push_one(
        lab,
        name,
        &programs,
        &["/bin/docker-entrypoint.sh", "postgres"],
        "postgres",
    )
}

/// Makes an image of busybox and some of PostgreSQL's binaries.
fn push_one(
    lab: &Lab,
    name: &str,
    programs: &[&str],
    command: &[&str],
    user: &str,
) -> anyhow::Result<()> {
    let root = lab.directory().join(name);
    busybox(&root)?;
    write_script(&root, "bin/docker-entrypoint.sh", DATABASE)?;
    write_script(&root, "www/cgi-bin/index.cgi", SITE)?;
    let users = "root:x:0:0::/:/bin/sh\npostgres:x:70:70::/tmp:/bin/sh\n";
    fs::write(root.join("etc/passwd"), users)?;
    let path = format!("PATH=/bin:{}", copy_postgres(&root, programs)?.display());
    let start = Start {
        command,
        environment: &[&path],
        user,
    };
    lab.push_to_hub_mirror(name, &Layer::of(&root)?, &start)
}

/// Copies binaries of PostgreSQL with everything that they load. Returns their directory.
pub fn copy_postgres(root: &Path, programs: &[&str]) -> anyhow::Result<PathBuf> {
    // TOP/usr/lib/postgresql/VERSION/bin, where set-up has unpacked the packages below TOP.
    let found = find_binary("pg_amcheck")?.canonicalize()?;
    let top = found.ancestors().nth(6).context("not Debian's layout")?;
    let installed = found.ancestors().nth(2).context("not Debian's layout")?;
    let installed = installed.strip_prefix(top)?;
    let mut files: Vec<_> = programs
        .iter()
        .map(|name| installed.join("bin").join(name))
        .collect();
    if programs.contains(&"postgres") {
        let version = installed
            .file_name()
            .context("a directory for each version")?;
        let modules = ["plpgsql.so", "amcheck.so", "dict_snowball.so"];
        files.extend(modules.map(|name| installed.join("lib").join(name)));
        files.push(Path::new("usr/share/postgresql").join(version));
        let data = root.join("var/lib/postgresql");
        fs::create_dir_all(&data)?;
        run(Command::new("chmod").arg("1777").arg(data))?;
    }
    if !files.is_empty() {
        copy_from_with_libraries(top, root, files)?;
    }
    Ok(Path::new("/").join(installed).join("bin"))
}
