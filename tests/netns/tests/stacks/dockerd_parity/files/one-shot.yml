# A service that prepares the volume and ends is created before the database.
services:
  chown:
    image: ${IMAGE}
    command: once chown
    volumes: ["data:/data"]
    deploy:
      restart_policy: {condition: none}
  db:
    image: ${IMAGE}
    command: serve db
    volumes: ["data:/data"]
volumes:
  data:
