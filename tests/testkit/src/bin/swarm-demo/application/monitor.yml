# A collector that scrapes every task of the shop at its own address, and a dashboard.

services:
  collector:
    image: monitor/collector:3.5
    networks: [default, shop]
    environment:
      PORT: 9090
      INTERVAL_MS: 5000
      CALLS: tasks.shop_proxy:9100 tasks.shop_api:9100
      REPLY_BYTES: 12000
      OPERATIONS: scraped the targets

  dashboard:
    image: monitor/dashboard:12.1
    environment:
      INTERVAL_MS: 4000
      CALLS: collector:9090
      OPERATIONS: refreshed a panel

networks:
  shop:
    name: shop_default
    external: true
