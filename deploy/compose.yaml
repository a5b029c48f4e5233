name: quorate

x-peer: &peer
  image: quorate
  # The peer refuses files that others can read, so it gets private copies of the secrets.
  entrypoint: [sh, -ec, 'install -m 600 /run/secrets/* /tmp; exec quorate "$$@"', sh]
  command:
    - up
    - --listen=0.0.0.0:7000
    - --crash-port=7000
    - --peer=quorate:7000
    - --expect=3
    - --reset-discovery
    - --key-file=/tmp/secret
    - --data-dir=/data/peer
    - --http=0.0.0.0:8080
    - --http-token-file=/tmp/token
    - --no-ticket
  # Commands under `docker compose exec`, and the health check, use these variables.
  environment:
    QUORATE_HTTP: 127.0.0.1:8080
    QUORATE_HTTP_TOKEN_FILE: /tmp/token
  # A read needs a quorum, whereas `quorate status` succeeds without one.
  healthcheck:
    test: [CMD, quorate, collections]
    interval: 10s
    timeout: 10s
    start_period: 60s
  networks:
    default:
      aliases: [quorate]
  secrets: [secret, token]
  mem_limit: 1g
  read_only: true
  tmpfs: ["/tmp:mode=1777"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  # A stop with --leave-on-stop may take 62 s, and any other 2 s.
  stop_grace_period: 70s

services:
  a: { <<: *peer, volumes: ["data-a:/data"], ports: ["127.0.0.1:8081:8080"] }
  b: { <<: *peer, volumes: ["data-b:/data"], ports: ["127.0.0.1:8082:8080"] }
  c: { <<: *peer, volumes: ["data-c:/data"], ports: ["127.0.0.1:8083:8080"] }

# Compose would take a volume name of one letter for a Windows drive.
volumes: { data-a: {}, data-b: {}, data-c: {} }

secrets:
  secret: { file: ./secrets/secret }
  token: { file: ./secrets/token }
