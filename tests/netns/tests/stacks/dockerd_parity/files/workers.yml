# An application and its workers share uploads.
services:
  app:
    image: ${IMAGE}
    command: serve app
    volumes: ["data:/data"]
  worker:
    image: ${IMAGE}
    command: serve worker
    volumes: ["data:/data"]
    deploy:
      replicas: 2
volumes:
  data:
