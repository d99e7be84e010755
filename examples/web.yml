# Three web servers behind port 8080 of every node. Their configuration is stored in the swarm.
#
#   swarm-manager stack deploy --compose-file web.yml site

services:
  web:
    image: nginx:alpine
    ports:
      - "8080:80"
    configs:
      - source: nginx
        target: /etc/nginx/conf.d/default.conf
    healthcheck:
      test: ["CMD", "wget", "-qO", "/dev/null", "http://127.0.0.1/"]
      interval: 2s
    deploy:
      replicas: 3
      update_config:
        order: start-first
        failure_action: rollback

configs:
  nginx:
    file: web.conf
