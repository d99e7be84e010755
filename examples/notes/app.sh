#!/bin/sh
# A small application: `POST /TEXT` stores a note, and every other request lists the notes.
set -eu

# Each password has a role of its own, which database.sh names in the same way.
PGPASSWORD=$(cat /run/secrets/app_password)
PGUSER=app_$(sha256sum </run/secrets/app_password | cut -c 1-8)
export PGPASSWORD PGUSER PGHOST=db PGDATABASE=postgres

sql() {
    psql --quiet --no-align --tuples-only --set ON_ERROR_STOP=1 "$@"
}

respond() {
    read -r method path _
    while read -r header && [ "${#header}" -gt 1 ]; do :; done
    statement="select * from notes order by id"
    if [ "$method" = POST ]; then
        statement="insert into notes (text) values (:'text') returning *"
    fi
    status="200 OK"
    body=$(echo "$statement" | sql --set text="${path#/}" 2>&1) || status="500 Internal Server Error"
    printf 'HTTP/1.0 %s\r\nContent-Type: text/plain\r\n\r\n%s\n' "$status" "$body"
}

# Keeps a session open, as a connection pool does. The job `revoke` sees by it that the role is in use.
stay_connected() {
    while true; do
        while echo 'select;'; do sleep 10; done | sql >/dev/null || sleep 1
    done
}

finish_requests() {
    while netstat -tn | grep -Eq ':5000 .*(ESTABLISHED|CLOSE_WAIT)'; do sleep 0.1; done
    exit
}

if [ "${1:-}" = respond ]; then
    respond
    exit
fi

# A task that cannot log in ends here. It never listens, so it replaces no task that works.
schema=$(sql --command 'select max(version) from migrations')
echo "release $RELEASE, schema $schema, role $PGUSER"
stay_connected &
trap finish_requests INT TERM
nc -ll -p 5000 -e sh "$0" respond &
wait $!
