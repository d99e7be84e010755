# As people write it for one Docker host: no labels, no constraints, and no read-only mounts.
services:
  backup:
    image: mariadb:${TAG}
    command: ["sh", "/backup.sh"]
    environment:
      MYSQL_PWD: secret
    configs:
      - backup.sh
    volumes:
      - html:/var/www/html
      - backups:/backups
    deploy:
      mode: replicated-job

  db:
    image: mariadb:${TAG}
    environment:
      MARIADB_PASSWORD: secret
    volumes:
      - db:/var/lib/mysql

  nginx:
    image: nginx:${TAG}
    ports:
      - "8080:80"
    configs:
      - source: nginx.conf
        target: /etc/nginx/nginx.conf
    volumes:
      - html:/var/www/html

  php:
    image: wordpress:${TAG}
    environment:
      WORDPRESS_DB_PASSWORD: secret
    volumes:
      - html:/var/www/html

volumes:
  backups:
  db:
  html:

configs:
  backup.sh:
    file: backup.sh
  nginx.conf:
    file: nginx.conf
