# An application on port 5000 with PostgreSQL: migrations run before it, its password can be changed
# under load, and restic saves a dump every night. docs/tutorials/postgres.md walks through it.
#
#   for name in db_password app_password restic_password; do openssl rand -hex 16 >$name; done
#   swarm-manager secret create notes_db_password db_password
#   swarm-manager secret create notes_restic_password restic_password
#   BACKUP_NODE=node2 RELEASE=1 swarm-manager stack deploy --compose-file stack.yml notes

x-release: &release ${RELEASE:?give each deployment a new number}

x-administrator: &administrator
  image: postgres:18-alpine
  configs:
    - database.sh
    - migrations.sql
  secrets:
    - db_password
    - app_password

x-nightly: &nightly
  mode: replicated-job
  labels:
    swarm.cron.schedule: ${BACKUP_SCHEDULE:-0 3 * * *}
    swarm.cron.timeout: 1h
    swarm.volume.policy: keep
  restart_policy:
    condition: none
  placement:
    constraints:
      - node.hostname == ${BACKUP_NODE:?name the node that keeps the backups}

services:
  db:
    image: postgres:18-alpine
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets:
      - db_password
    volumes:
      - data:/var/lib/postgresql
    healthcheck:
      test: ["CMD", "pg_isready", "--host", "127.0.0.1", "--username", "postgres"]
      interval: 5s
      start_period: 5m
    stop_grace_period: 1m
    deploy:
      labels:
        swarm.volume.policy: move

  # Changes the schema, and creates the role for the application's password.
  migrate:
    <<: *administrator
    command: ["sh", "/database.sh", "migrate"]
    deploy:
      mode: replicated-job
      labels:
        swarm.start.after: db:healthy
        swarm.start.release: *release
      restart_policy:
        condition: none

  # Put your own image here. The variable stands for its new tag: it makes each release a rollout.
  app:
    image: postgres:18-alpine
    command: ["sh", "/app.sh"]
    user: postgres
    environment:
      RELEASE: *release
    configs:
      - app.sh
    secrets:
      - app_password
    ports:
      - "5000:5000"
    deploy:
      replicas: 2
      labels:
        swarm.start.after: migrate:completed
        swarm.start.release: *release
      update_config:
        order: start-first
        failure_action: rollback
      rollback_config:
        order: start-first

  # Drops the roles of earlier passwords, when the application no longer uses them.
  revoke:
    <<: *administrator
    command: ["sh", "/database.sh", "revoke"]
    deploy:
      mode: replicated-job
      labels:
        swarm.start.after: app:healthy
        swarm.start.release: *release
      restart_policy:
        condition: none

  # No official image has both pg_dump and restic, so one job hands the dump to the other.
  dump:
    image: postgres:18-alpine
    command: ["sh", "/database.sh", "dump"]
    configs:
      - database.sh
    secrets:
      - db_password
    volumes:
      - dump:/dump
    deploy: *nightly

  backup:
    image: restic/restic:0.18.1
    entrypoint: ["sh", "/backup.sh"]
    environment:
      RESTIC_REPOSITORY: /backups
      RESTIC_PASSWORD_FILE: /run/secrets/restic_password
    configs:
      - backup.sh
    secrets:
      - restic_password
    volumes:
      - dump:/dump
      - backups:/backups
    deploy: *nightly

volumes:
  data:
  dump:
  backups:

configs:
  app.sh:
    file: app.sh
  backup.sh:
    file: backup.sh
  database.sh:
    file: database.sh
  migrations.sql:
    file: migrations.sql

secrets:
  app_password:
    file: app_password
  # PostgreSQL and restic store these two at their first start, so a deployment must not change them.
  db_password:
    name: notes_db_password
    external: true
  restic_password:
    name: notes_restic_password
    external: true
