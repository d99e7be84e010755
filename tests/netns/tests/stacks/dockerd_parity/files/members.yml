# The members of a cluster have one volume name, and must not exchange their data.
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
