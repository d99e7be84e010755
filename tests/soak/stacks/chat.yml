services:
  push:
    image: push
    environment:
      TASK: "{{.Task.ID}}"
      RELEASE: ${RELEASE}
    ports: ["7000:7000"]
    deploy:
      replicas: 3
