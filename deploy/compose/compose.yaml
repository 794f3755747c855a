# A secure cluster of three nodes with a worker, on one machine.
#
#   docker compose up --wait
#   docker compose run --rm cli cluster status
#
# `down` keeps all data. `down --volumes` deletes it, together with the credentials.
name: quorus

x-container: &container
  image: ${QUORUS_IMAGE:-localhost/quorus:0.6.0}
  read_only: true
  tmpfs: ["/tmp:exec,mode=1777"]
  cap_drop: [ALL]
  security_opt: [no-new-privileges]

x-node: &node
  <<: *container
  command: >-
    quorusd serve --init --join node-1:7401,node-2:7401,node-3:7401
    --listen 0.0.0.0:7401 --http-listen 0.0.0.0:8401 --data-dir /var/lib/quorus
    --credentials-dir /var/lib/quorus-credentials --tls-names localhost,127.0.0.1
  restart: unless-stopped
  depends_on:
    credentials: {condition: service_completed_successfully}
  healthcheck:
    test: [CMD, curl, --fail, --silent, "http://127.0.0.1:8401/readyz?replicas"]
    interval: 3s
    timeout: 5s
    start_period: 2m

x-client: &client
  QUORUS_ENDPOINTS: https://node-1:7401,https://node-2:7401,https://node-3:7401
  QUORUS_CA_FILE: /var/lib/quorus-credentials/ca.pem
  QUORUS_FILES: /var/lib/quorus-files

services:
  # Makes the root and the first keys, once. The worker gets only its own key, because the commands of steps can read it.
  credentials:
    <<: *container
    command:
      - sh
      - -ec
      - |
        cd /var/lib/quorus-credentials
        quorusd trust new .
        cp ca.pem worker.key /var/lib/quorus
    network_mode: none
    volumes: ["credentials:/var/lib/quorus-credentials", "worker-credentials:/var/lib/quorus"]

  node-1:
    <<: *node
    environment: {QUORUS_ADVERTISE: "node-1:7401"}
    ports: ["127.0.0.1:7401:7401", "127.0.0.1:8401:8401"]
    volumes: ["node-1:/var/lib/quorus", "credentials:/var/lib/quorus-credentials:ro"]

  node-2:
    <<: *node
    environment: {QUORUS_ADVERTISE: "node-2:7401"}
    ports: ["127.0.0.1:7402:7401", "127.0.0.1:8402:8401"]
    volumes: ["node-2:/var/lib/quorus", "credentials:/var/lib/quorus-credentials:ro"]

  node-3:
    <<: *node
    environment: {QUORUS_ADVERTISE: "node-3:7401"}
    ports: ["127.0.0.1:7403:7401", "127.0.0.1:8403:8401"]
    volumes: ["node-3:/var/lib/quorus", "credentials:/var/lib/quorus-credentials:ro"]

  worker:
    <<: *container
    command: quorus worker exec --concurrency 4
    restart: unless-stopped
    # Running commands have 30 s to end. Then the worker stops them, with a `cancel_grace` of up to 5m, and gives their tasks back.
    stop_grace_period: 6m
    depends_on:
      node-1: {condition: service_healthy}
      node-2: {condition: service_healthy}
      node-3: {condition: service_healthy}
    environment:
      <<: *client
      QUORUS_KEY_FILE: /var/lib/quorus-credentials/worker.key
      # The files of a step can be larger than the memory behind /tmp.
      TMPDIR: /home/quorus
    volumes: ["worker-credentials:/var/lib/quorus-credentials:ro", "worker-home:/home/quorus", "files:/var/lib/quorus-files"]

  # The command line, as the cluster's administrator. It can read the folder of this file.
  cli:
    <<: *container
    profiles: [cli]
    entrypoint: [tini, --, quorus]
    command: [--help]
    working_dir: /work
    environment:
      <<: *client
      QUORUS_KEY_FILE: /var/lib/quorus-credentials/admin.key
    volumes: ["credentials:/var/lib/quorus-credentials:ro", "files:/var/lib/quorus-files", ".:/work:ro"]

volumes:
  credentials:
  worker-credentials:
  worker-home:
  files:
  node-1:
  node-2:
  node-3:
