# What the lab adds to examples/https.yml: Traefik's binary, this host's socket, and trust in Pebble.
services:
  proxy:
    entrypoint: [/traefik]
    environment: {LEGO_CA_CERTIFICATES: /pebble.pem}
    volumes:
      - ${TRAEFIK}:/traefik:ro
      - /lib:/lib:ro
      - /lib64:/lib64:ro
      - ${PEBBLE}/cert.pem:/pebble.pem:ro
      - ${SOCKET}:/swarm.sock
