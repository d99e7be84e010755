# Each member of a cluster has a volume of its own.
services:
  db:
    image: ${IMAGE}
    command: serve db
    hostname: "db-{{.Task.Slot}}"
    volumes: ["data:/data"]
    deploy:
      replicas: 3
volumes:
  data:
    name: "db-{{.Task.Slot}}"
