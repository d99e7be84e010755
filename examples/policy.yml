# Three tiers on one network. Labels allow only clients -> proxy -> api -> db, and no service can
# connect to anything outside, or resolve its names. Set API_IMAGE to your own
# application, which listens on port 80.
#
#   openssl rand -hex 16 | swarm-manager secret create shop_db_password -
#   DB_NODE=node2 swarm-manager stack deploy --compose-file policy.yml shop
#
# A policy is made of the service's labels, so they stand under `deploy`.

services:
  proxy:
    image: nginx:alpine
    ports:
      - "8000:80"
    configs:
      - source: proxy
        target: /etc/nginx/conf.d/default.conf
    deploy:
      labels:
        # A rule names the task's port, not the published one.
        swarm.policy.allow: outside:80/tcp
        swarm.policy.egress: none

  api:
    image: ${API_IMAGE:-traefik/whoami}
    secrets:
      - shop_db_password
    deploy:
      labels:
        swarm.policy.allow: proxy:80/tcp
        swarm.policy.egress: none

  db:
    image: postgres:18
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/shop_db_password
    secrets:
      - shop_db_password
    volumes:
      - data:/var/lib/postgresql
    deploy:
      labels:
        swarm.policy.allow: api:5432/tcp
        swarm.policy.egress: none
      placement:
        constraints:
          - node.hostname == ${DB_NODE:?name the node that keeps the database}

configs:
  proxy:
    file: proxy.conf

volumes:
  data:

secrets:
  shop_db_password:
    external: true
