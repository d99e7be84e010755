# The previous release has neither rules by DNS name nor sleep, so this stack follows the upgrade.
services:
  api:
    image: ${WEB_IMAGE}
    environment:
      RELEASE: ${RELEASE}
    configs:
      - source: call
        target: /www/cgi-bin/call
        mode: 0555
    networks: [edge]
    deploy:
      replicas: 2
      update_config:
        order: start-first
      labels:
        swarm.policy.egress: api.example.com:443
        traefik.enable: "true"
        traefik.swarm.lbswarm: "true"
        traefik.http.routers.api.rule: Host(`api.test`)
        traefik.http.services.api.loadbalancer.server.port: "80"

  wiki:
    image: ${WEB_IMAGE}
    environment:
      RELEASE: ${RELEASE}
    volumes: ["pages:/pages"]
    networks: [edge]
    deploy:
      labels:
        swarm.sleep.after: 15s
        swarm.volume.policy: move
        traefik.enable: "true"
        traefik.swarm.lbswarm: "true"
        traefik.http.routers.wiki.rule: Host(`wiki.test`)
        traefik.http.services.wiki.loadbalancer.server.port: "80"

networks:
  edge:
    external: true

volumes:
  pages:

configs:
  call:
    file: call.sh
