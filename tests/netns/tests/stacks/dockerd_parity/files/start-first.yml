# A service with a volume asks for updates without downtime.
services:
  app:
    image: ${IMAGE}
    command: serve-alone
    volumes: ["data:/data"]
    deploy:
      update_config: {order: start-first}
volumes:
  data:
