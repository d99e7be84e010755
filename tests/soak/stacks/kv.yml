# What the soak adds to the file of docs/tutorials/etcd.md.
services:
  etcd:
    environment:
      RELEASE: ${RELEASE}
    ports: ["2379:2379"]
