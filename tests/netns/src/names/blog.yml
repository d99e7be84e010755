# Another stack on the network `proxy`, with the same short names.
version: "3.8"
x-server: &server
  image: ${IMAGE}
  command: [httpd, -f]
  stop_grace_period: 0s
services:
  db: {<<: *server, networks: [proxy]}
  cache: {<<: *server, networks: [proxy]}
  # Shares only the ingress network with the shop.
  far: {<<: *server, ports: ["8081:80"]}
networks:
  proxy: {external: true}
