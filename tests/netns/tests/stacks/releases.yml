# What the tests of releases add to examples/https.yml. A page names the release that has served it.
services:
  site:
    hostname: ${RELEASE}
    command: ["${START:-/start}"]
    deploy:
      replicas: 3
      update_config: {monitor: 1s}
      rollback_config: {monitor: 1s}
