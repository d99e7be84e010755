#!/bin/sh
# The jobs that work on the database as its administrator: migrate, revoke and dump.
set -eu

PGPASSWORD=$(cat /run/secrets/db_password)
export PGPASSWORD PGUSER=postgres PGHOST=db

# Runs SQL in which :login is the role of the application's current password.
sql() {
    login=app_$(sha256sum </run/secrets/app_password | cut -c 1-8)
    psql --quiet --no-align --tuples-only --set ON_ERROR_STOP=1 --set login="$login" "$@"
}

# One transaction, so that a failure changes nothing. The roles of earlier passwords stay valid.
migrate() {
    sql --single-transaction --file /migrations.sql --file - <<'SQL'
\set password `cat /run/secrets/app_password`
select format('create role %I login password %L in role app', :'login', :'password')
where to_regrole(:'login') is null \gexec
SQL
}

revoke() {
    earlier="select rolname from pg_roles where rolname ~ '^app_[0-9a-f]{8}\$' and rolname <> :'login'"
    while true; do
        busy=$(echo "select distinct usename from pg_stat_activity where usename in ($earlier)" | sql)
        [ -n "$busy" ] || break
        echo "waiting for the sessions of $busy to end"
        sleep 2
    done
    roles=$(echo "$earlier" | sql)
    for role in $roles; do
        sql --command "drop role $role"
        echo "dropped $role"
    done
}

# The job `backup` sees only a dump that is complete.
dump() {
    pg_dump --format custom --compress 0 --file /dump/partial
    mv /dump/partial /dump/ready
}

case $1 in
    migrate) migrate ;;
    revoke) revoke ;;
    dump) dump ;;
    *) echo "usage: database.sh migrate|revoke|dump" >&2 && exit 2 ;;
esac
