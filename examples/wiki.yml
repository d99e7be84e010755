# Wiki.js on port 3000, with PostgreSQL. Both read the database's password from a secret.
#
#   openssl rand -hex 16 | swarm-manager secret create wiki_db_password -
#   swarm-manager stack deploy --compose-file wiki.yml wiki
#
# The first visitor sets up the administrator's account, so open the page at once.

services:
  app:
    image: requarks/wiki:2
    ports:
      - "3000:3000"
    environment:
      DB_TYPE: postgres
      DB_HOST: db
      DB_PORT: "5432"
      DB_NAME: postgres
      DB_USER: postgres
      DB_PASS_FILE: /run/secrets/wiki_db_password
    secrets:
      - wiki_db_password

  db:
    image: postgres:18
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/wiki_db_password
    secrets:
      - wiki_db_password
    volumes:
      # Images before version 18 need the volume at /var/lib/postgresql/data.
      - data:/var/lib/postgresql
    healthcheck:
      test: ["CMD", "pg_isready", "--host", "127.0.0.1", "--username", "postgres"]
      interval: 5s
      start_period: 5m
    stop_grace_period: 1m

volumes:
  data:

secrets:
  wiki_db_password:
    external: true
