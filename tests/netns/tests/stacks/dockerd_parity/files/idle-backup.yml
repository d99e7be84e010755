# A backup service is created before the database, and scaled up when it is needed.
services:
  backup:
    image: ${IMAGE}
    command: serve backup
    volumes: ["data:/data"]
    deploy:
      replicas: 0
  db:
    image: ${IMAGE}
    command: serve db
    volumes: ["data:/data"]
volumes:
  data:
