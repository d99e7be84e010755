# The demo's shop. Every image has the same program, which the environment tells what to do.

services:
  proxy:
    image: shop/proxy:1.9
    ports:
      - "8000:80"
    environment:
      PORT: 80
      CALLS: web:3000,70% api:8080,30%
      REPLY_BYTES: 24000
      OPERATIONS: GET /,GET /products,GET /products/1041,GET /cart,POST /api/orders
    deploy:
      replicas: 2

  web:
    image: shop/web:4.1
    environment:
      PORT: 3000
      CALLS: api:8080 cache:6379,pooled,50%
      REPLY_BYTES: 30000
      OPERATIONS: render home,render catalogue,render product,render cart
    deploy:
      replicas: 2

  api:
    image: shop/api:2.3
    environment:
      PORT: 8080
      CALLS: cache:6379,pooled db:5432,pooled,60%
      REPLY_BYTES: 3000
      OPERATIONS: GET /v1/products,GET /v1/stock,GET /v1/cart,POST /v1/orders
    deploy:
      replicas: 3
      resources:
        reservations:
          memory: 16M
        limits:
          memory: 64M

  worker:
    image: shop/worker:2.3
    environment:
      INTERVAL_MS: 2000
      CALLS: db:5432,pooled ${PAYMENTS}:443,50%
      OPERATIONS: charged an order,sent a receipt,updated the stock

  cache:
    image: shop/cache:7.4
    environment:
      PORT: 6379
      REPLY_BYTES: 600
      OPERATIONS: GET session,GET product,SET cart

  db:
    image: shop/db:16.4
    environment:
      PORT: 5432
      REPLY_BYTES: 5000
      OPERATIONS: SELECT products,SELECT stock,INSERT orders,UPDATE stock
    volumes:
      - data:/data
    deploy:
      labels:
        swarm.policy.allow: api:5432/tcp,worker:5432/tcp
        swarm.policy.egress: none

volumes:
  data:
