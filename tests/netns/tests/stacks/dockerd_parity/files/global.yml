# A global service has a volume of its own on its node.
services:
  agent:
    image: ${IMAGE}
    command: serve agent
    volumes: ["data:/data"]
    deploy:
      mode: global
      placement:
        constraints: [node.role == manager]
volumes:
  data:
