#!/bin/sh
# Releases a new image of one service from a pipeline, and fails unless the service runs it. It needs
# a `docker`, which may be Docker's client or ours. docs/users.md walks through it.
#
#   SWARM_USER=$(base64 <ci.tar) ./release.sh site_web example/web:2
set -eu

service=${1:?usage: release.sh SERVICE IMAGE}
image=${2:?usage: release.sh SERVICE IMAGE}
: "${SWARM_USER:?must contain the file of a user, in base64}"

unset DOCKER_HOST DOCKER_CONTEXT
context=release-$$
trap 'docker context rm --force "$context" >/dev/null' EXIT
trap 'exit 1' HUP INT TERM
printf '%s\n' "$SWARM_USER" | base64 -d | docker context import "$context" - >/dev/null 2>&1 ||
    { echo "SWARM_USER is not the file of a user" >&2 && exit 1; }

docker --context "$context" service update --image "$image" --with-registry-auth --quiet "$service"

# Docker's client also succeeds when an update has failed and was rolled back.
state=$(docker --context "$context" service inspect --format '{{with .UpdateStatus}}{{.State}}{{end}}' "$service")
case $state in paused | rollback_*) echo "$service: $state" >&2 && exit 1 ;; esac
