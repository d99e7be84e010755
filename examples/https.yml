# Traefik serves a site over HTTPS, with a certificate from Let's Encrypt. It finds the site through
# the read-only socket. DOMAIN must lead to the ingress address or a node, with ports 80 and 443 open.
#
#   DOMAIN=shop.example swarm-manager stack deploy --compose-file https.yml edge

services:
  proxy:
    image: traefik:v3.7
    command:
      - --providers.swarm.endpoint=unix:///swarm.sock
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.network=edge
      - --providers.swarm.refreshseconds=5
      # Each request gets a connection of its own. Otherwise new replicas and canaries would get none.
      - --serverstransport.maxidleconnsperhost=-1
      - --entrypoints.http.address=:80
      - --entrypoints.http.http.redirections.entrypoint.to=https
      - --entrypoints.https.address=:443
      - --entrypoints.https.http.tls.certresolver=acme
      - --certificatesresolvers.acme.acme.tlschallenge=true
      - --certificatesresolvers.acme.acme.storage=/acme/acme.json
      - --certificatesresolvers.acme.acme.caserver=${ACME_SERVER:-https://acme-v02.api.letsencrypt.org/directory}
    # Without this, closed connections would use up the ports under load.
    sysctls:
      net.ipv4.tcp_tw_reuse: "1"
    ports:
      - "80:80"
      - "443:443"
    volumes:
      - /run/swarm/read-only/swarm.sock:/swarm.sock
      - acme:/acme
    networks: [edge]
    deploy:
      placement:
        constraints: [node.role == manager]

  site:
    image: nginx:alpine
    configs:
      - source: nginx
        target: /etc/nginx/conf.d/default.conf
    # With this signal nginx finishes the requests that it has begun.
    stop_signal: SIGQUIT
    networks: [edge]
    deploy:
      replicas: 2
      update_config:
        order: start-first
      rollback_config:
        order: start-first
      labels:
        traefik.enable: "true"
        # Traefik connects to the virtual IP, so that it need not learn of new tasks.
        traefik.swarm.lbswarm: "true"
        traefik.http.routers.site.rule: Host(`${DOMAIN:?}`)
        traefik.http.routers.site.entrypoints: https
        traefik.http.services.site.loadbalancer.server.port: "80"

networks:
  edge:
    name: edge

volumes:
  acme:

configs:
  nginx:
    file: web.conf
