# A constraint keeps a database with its data.
services:
  db:
    image: ${IMAGE}
    command: postgres
    volumes: ["data:/data"]
    deploy:
      placement:
        constraints: [node.role == manager]
volumes:
  data:
