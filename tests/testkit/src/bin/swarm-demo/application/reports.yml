# Two faults for the page to show: the database's policy drops the connections of `export`, and no
# node suits `forecast`.

services:
  export:
    image: reports/export:0.8
    environment:
      INTERVAL_MS: 2000
      CALLS: shop_api:8080 shop_db:5432
      OPERATIONS: exported the orders

  forecast:
    image: reports/forecast:0.2
    deploy:
      placement:
        constraints:
          - node.labels.gpu == true

networks:
  default:
    name: shop_default
    external: true
