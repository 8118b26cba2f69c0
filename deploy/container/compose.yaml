# Three hubs for a trial, with all keys in files on one volume. Not for real data.
#   make package && docker compose -f deploy/container/compose.yaml up
#   docker compose -f deploy/container/compose.yaml exec hub-at cresset --config hub-at/cresset.toml peer list
name: cresset

x-image: &image
  build: {context: ../.., dockerfile: deploy/container/Containerfile}
  volumes: ["demo:/var/lib/cresset"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-hub: &hub
  <<: *image
  depends_on:
    found: {condition: service_completed_successfully}
  stop_grace_period: 30s

services:
  found:
    <<: *image
    entrypoint: [found-demo, hub-at, hub-ee, hub-lu]
    healthcheck: {disable: true}
  hub-at:
    <<: *hub
    command: [run, --config, hub-at/cresset.toml]
    ports: ["127.0.0.1:8441:8443"]
  hub-ee:
    <<: *hub
    command: [run, --config, hub-ee/cresset.toml]
    ports: ["127.0.0.1:8442:8443"]
  hub-lu:
    <<: *hub
    command: [run, --config, hub-lu/cresset.toml]
    ports: ["127.0.0.1:8443:8443"]

volumes:
  demo:
