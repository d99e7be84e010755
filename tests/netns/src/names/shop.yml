# Every kind of service that has names. The task of `app` is the main client.
version: "3.8"
x-server: &server
  image: ${IMAGE}
  command: [httpd, -f]
  stop_grace_period: 0s
x-never-healthy: &never-healthy
  test: [CMD, ls, /missing]
  interval: 1h
  start_period: 1h
services:
  app: {<<: *server, networks: [default, proxy], ports: ["8080:80"]}
  db: {<<: *server, hostname: db}
  cache: {<<: *server, networks: [proxy]}
  mail: {<<: *server, hostname: mx.example.org}
  vip:
    <<: *server
    hostname: "member{{.Task.Slot}}"
    networks: {default: {aliases: [www]}}
    deploy: {replicas: 2}
  rr:
    <<: *server
    networks: {default: {aliases: [pool]}}
    deploy: {replicas: 2, endpoint_mode: dnsrr}
  # Runs, but does not listen on its published port.
  silent:
    <<: *server
    ports: [{mode: host, target: 81}]
    deploy: {endpoint_mode: dnsrr}
  sickvip: {<<: *server, healthcheck: *never-healthy, hostname: sick}
  sickrr: {<<: *server, healthcheck: *never-healthy, deploy: {endpoint_mode: dnsrr}}
  emptyvip: {<<: *server, deploy: {replicas: 0}}
  emptyrr: {<<: *server, deploy: {replicas: 0, endpoint_mode: dnsrr}}
networks:
  proxy: {external: true}
