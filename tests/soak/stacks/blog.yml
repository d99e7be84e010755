services:
  db:
    image: mariadb:${TAG}
    environment:
      MARIADB_PASSWORD: secret
    volumes: ["db:/var/lib/mysql"]
    deploy:
      labels:
        swarm.volume.policy: move

  php:
    image: wordpress:${TAG}
    environment:
      WORDPRESS_DB_PASSWORD: secret
    volumes: ["html:/var/www/html"]
    deploy:
      labels:
        swarm.volume.policy: move

  nginx:
    image: nginx:${TAG}
    configs:
      - source: nginx.conf
        target: /etc/nginx/nginx.conf
    volumes: ["html:/var/www/html"]
    networks: [default, edge]
    deploy:
      labels:
        swarm.volume.policy: move
        traefik.enable: "true"
        traefik.swarm.lbswarm: "true"
        traefik.http.routers.blog.rule: Host(`blog.test`)
        traefik.http.services.blog.loadbalancer.server.port: "80"

networks:
  edge:
    external: true

volumes:
  db:
  html:

configs:
  nginx.conf:
    file: ../../netns/tests/stacks/wordpress/nginx.conf
