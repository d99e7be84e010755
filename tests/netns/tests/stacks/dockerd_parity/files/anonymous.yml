# Every task of an application gets a new anonymous volume.
services:
  app:
    image: ${IMAGE}
    command: serve app
    volumes: ["/data"]
