# Three brokers and Prometheus, for development on one machine.
# docs/operations/deployment.md explains how to start them.
# Port 7440 needs no authentication here, so every port is published on loopback only.
name: enroute

x-hardened: &hardened
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  secrets: [token]

x-broker: &broker
  <<: *hardened
  image: ${ENROUTE_IMAGE:-localhost/enroute}
  # A broker that is stopping sends the backlogs of its links for up to 30 s.
  stop_grace_period: 40s
  mem_limit: 1g
  healthcheck:
    test: [CMD, enroute, status]
    interval: 10s
    start_period: 10s

x-settings: &settings
  # A broker skips its own address, so all can share one list.
  ENROUTE_RUN_PEERS: broker1:7440,broker2:7440,broker3:7440
  # Anybody who reaches port 7440 may join as a broker, and read and publish without the token.
  ENROUTE_RUN_OPEN_NETWORK: "true"
  ENROUTE_RUN_REQUIRE_CLIENT_INVITATION: "false"
  ENROUTE_RUN_GATEWAY_HTTP: 0.0.0.0:7480
  ENROUTE_RUN_GATEWAY_MQTT: 0.0.0.0:1883
  ENROUTE_RUN_TOKEN_FILE: /run/secrets/token
  # Keep this equal to mem_limit. Unlike "auto", a size also works where the engine cannot limit memory.
  ENROUTE_RUN_MEMORY_LIMIT: 1GiB

services:
  broker1:
    <<: *broker
    hostname: broker1
    environment:
      <<: *settings
      ENROUTE_RUN_ANNOUNCE: broker1:7440
    ports: ["127.0.0.1:7440:7440", "127.0.0.1:7480:7480", "127.0.0.1:1883:1883"]
    volumes: ["broker1:/data"]

  broker2:
    <<: *broker
    hostname: broker2
    environment:
      <<: *settings
      ENROUTE_RUN_ANNOUNCE: broker2:7440
    ports: ["127.0.0.1:7441:7440", "127.0.0.1:7481:7480", "127.0.0.1:1884:1883"]
    volumes: ["broker2:/data"]

  broker3:
    <<: *broker
    hostname: broker3
    environment:
      <<: *settings
      ENROUTE_RUN_ANNOUNCE: broker3:7440
    ports: ["127.0.0.1:7442:7440", "127.0.0.1:7482:7480", "127.0.0.1:1885:1883"]
    volumes: ["broker3:/data"]

  prometheus:
    <<: *hardened
    image: quay.io/prometheus/prometheus:v2.53.4
    command: [--config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus]
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["./monitoring:/etc/prometheus:ro", "prometheus:/prometheus"]

secrets:
  token:
    # The containers' users must be able to read the file. Its directory keeps other users of the host out.
    file: ./secrets/token

volumes:
  broker1:
  broker2:
  broker3:
  prometheus:
