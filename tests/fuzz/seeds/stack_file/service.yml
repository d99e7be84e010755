version: "3.8"
x-base: &base {image: "web:${N}", init: true}
services:
  web:
    <<: *base
    command: sh -c 'echo $$A'
    environment: [A=1, B]
    labels: {a: 1.0}
    ports: ["80-81:80-81/udp", {target: 82, published: "82", mode: host}]
    volumes: ["data:/d:ro", "./a/../b:/b", {type: tmpfs, target: /t, tmpfs: {size: 1m, mode: 01777}}]
    tmpfs: /run:rw,size=1m
    networks: {back: {aliases: [w]}}
    extra_hosts: {db: host-gateway}
    ulimits: {nofile: {soft: 1, hard: 2}}
    healthcheck: {test: "true", interval: 1m3s}
    logging: {driver: json-file, options: {max-size: 1m}}
    secrets: [{source: key, mode: 0440}]
    deploy:
      replicas: 2
      resources: {limits: {cpus: "0.5", memory: 1G}}
      update_config: {order: start-first, max_failure_ratio: .1}
      placement: {constraints: [node.role == manager]}
  job:
    extends: web
    ports: !reset []
    profiles: [debug]
networks: {back: {ipam: {config: [{subnet: 10.1.0.0/24}]}}}
volumes: {data: {driver_opts: {type: tmpfs}}}
secrets: {key: {external: true}}
configs: {motd: {content: hello}}
