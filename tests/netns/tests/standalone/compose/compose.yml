name: shop
services:
  db:
    image: postgres
    environment: {POSTGRES_PASSWORD: secret}
    volumes: [data:/var/lib/postgresql]
    networks: [back]
    stop_signal: SIGINT
    healthcheck:
      test: [CMD-SHELL, "PGPASSWORD=secret psql -h db -U postgres -c 'select 1'"]
      interval: 500ms
      start_period: 60s
  app:
    build: .
    init: true
    depends_on:
      db: {condition: service_healthy}
    configs:
      - {source: settings, target: /tmp/settings}
    networks: [front, back]
    labels:
      traefik.enable: "true"
      traefik.http.routers.app.rule: Host(`shop.example`)
      traefik.docker.network: shop_front
  proxy:
    image: alpine
    command:
      - /traefik
      - --providers.docker.exposedbydefault=false
      - --providers.providersthrottleduration=100ms
      - --entrypoints.web.address=:${PROXY_PORT:-80}
    ports: ["8000:${PROXY_PORT:-80}"]
    volumes:
      - ${TRAEFIK}:/traefik:ro
      # The program asks for the loader of the C library, which the image lacks.
      - /lib:/lib:ro
      - /lib64:/lib64:ro
      - ${SOCKET}:/var/run/docker.sock
    networks: [front]
configs:
  settings:
    content: |
      database=db
      password=secret
networks:
  front:
  back: {internal: true}
volumes:
  data:
