# A service with a read-only mount is created before the writer.
services:
  reader:
    image: ${IMAGE}
    command: serve reader
    volumes: ["data:/data:ro"]
  writer:
    image: ${IMAGE}
    command: serve writer
    volumes: ["data:/data"]
volumes:
  data:
