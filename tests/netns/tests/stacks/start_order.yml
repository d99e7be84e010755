x-swarm-translate: [depends_on]

x-web: &web
  image: ${IMAGE}
  stop_grace_period: 1s

services:
  app:
    <<: *web
    environment:
      APP: ${RELEASE}
    ports: ["8080:80"]
    depends_on:
      migrate: {condition: service_completed_successfully}
    deploy:
      labels:
        swarm.start.release: ${RELEASE}
      restart_policy: {delay: 100ms}
      update_config: {order: start-first, monitor: 100ms}

  # It ends when the test makes one of two files.
  migrate:
    <<: *web
    command: [sh, -c, "until [ -e /gate/ok${RELEASE} ]; do [ -e /gate/bad${RELEASE} ] && exit 3; sleep 0.1; done"]
    volumes: ["${GATE}:/gate:ro"]
    depends_on: [store]
    deploy:
      mode: replicated-job
      labels:
        swarm.start.release: ${RELEASE}
      restart_policy: {condition: none}

  store:
    <<: *web
    deploy:
      update_config: {monitor: 100ms}
