# Three encrypted agents on one machine, with the status page at http://127.0.0.1:7374/. Run these commands in this
# folder. The second one creates the key of the cluster.
#
#   ../image
#   (umask 077; echo "SERF_ENCRYPT_KEY=$(head -c 32 /dev/urandom | base64)" > .env)
#   docker compose up --wait
#   docker compose exec serf-1 serf members
#
# `serf help containers` has more.
name: serf

x-agent: &agent
  image: serf:busybox
  pull_policy: never
  # The name of each member is the host name of its container. With -rejoin, the other members would miss a container
  # that you have removed.
  command:
    - -retry-join=serf-1
    - -retry-join=serf-2
    - -retry-join=serf-3
    - -snapshot=/var/lib/serf/snapshot
    - -tags-file=/var/lib/serf/tags.json
    - -http-addr=0.0.0.0
    - -event-handler=query:uptime=uptime
  environment:
    SERF_ENCRYPT_KEY: ${SERF_ENCRYPT_KEY:?create the key as shown at the top of compose.yaml}
  user: "65534:65534"
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  restart: unless-stopped

# Do not let one agent depend on the health of another: an agent is ready only after it has found a second one.
services:
  serf-1:
    <<: *agent
    hostname: serf-1
    volumes: ["serf-1:/var/lib/serf"]
    ports: ["127.0.0.1:7374:7374"]
  serf-2:
    <<: *agent
    hostname: serf-2
    volumes: ["serf-2:/var/lib/serf"]
  serf-3:
    <<: *agent
    hostname: serf-3
    volumes: ["serf-3:/var/lib/serf"]

volumes:
  serf-1:
  serf-2:
  serf-3:
