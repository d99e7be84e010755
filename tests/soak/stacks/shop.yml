services:
  db:
    image: postgres
    environment:
      POSTGRES_PASSWORD: secret
      RELEASE: ${RELEASE}
    stop_signal: SIGINT
    ports: ["5432:5432"]
    volumes: ["data:/var/lib/postgresql"]
    deploy:
      labels:
        swarm.volume.policy: move
        swarm.volume.standby: "* * * * *"

volumes:
  data:
