services:
  proxy:
    image: traefik
    command:
      - /traefik
      - --global.checknewversion=false
      - --providers.swarm.endpoint=unix:///swarm.sock
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.network=edge
      - --providers.swarm.refreshseconds=5
      - --entrypoints.http.address=:80
    environment:
      RELEASE: ${RELEASE}
    ports: ["80:80"]
    volumes: ["${SOCKET}:/swarm.sock"]
    networks: [edge]
    deploy:
      replicas: 2

networks:
  edge:
    name: edge
