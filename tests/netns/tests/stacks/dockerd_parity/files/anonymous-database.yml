# A database has no named volume.
services:
  db:
    image: ${IMAGE}
    command: postgres
    volumes: ["/data"]
