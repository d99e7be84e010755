# A web server and PHP-FPM mount the same files, both writable.
services:
  nginx:
    image: ${IMAGE}
    command: serve nginx
    volumes: ["data:/data"]
  php:
    image: ${IMAGE}
    command: serve php
    volumes: ["data:/data"]
volumes:
  data:
