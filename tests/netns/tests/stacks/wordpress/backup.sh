#!/bin/sh
# Adds an archive with the database and the uploads to /backups.
set -e
until mariadb-dump --skip-ssl --host=db --user=wordpress wordpress >/tmp/dump.sql; do sleep 1; done
set -- /tmp/dump.sql
[ ! -d /var/www/html/wp-content/uploads ] || set -- "$@" /var/www/html/wp-content/uploads
tar -cf "/backups/$(hostname).tar" "$@"
