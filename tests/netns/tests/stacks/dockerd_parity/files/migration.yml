# A job mounts the application's volume.
services:
  app:
    image: ${IMAGE}
    command: serve app
    volumes: ["data:/data"]
  migrate:
    image: ${IMAGE}
    command: once migrate
    volumes: ["data:/data"]
    deploy:
      mode: replicated-job
volumes:
  data:
