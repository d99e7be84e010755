#!/bin/sh
# Releases a new image of one service from a pipeline, and fails unless the service runs it. It needs
# a `docker`, which may be Docker's client or ours. docs/operate/users.md walks through it.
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

export DOCKER_CONTEXT="$context"

field() { docker service inspect --format "$1" "$service"; }

# The log needs the admin's grant.
fail() {
    echo "$service: $1" >&2
    docker service ps --no-trunc "$service" >&2 || true
    docker service logs --tail 20 "$service" >&2 || true
    exit 1
}

# Whether a task of this release has failed, and none is left to run.
job_has_failed() {
    tasks=$(docker service ps --format '{{.ID}} {{.DesiredState}} {{.CurrentState}}' "$service" |
        grep -vF "${earlier:-none of them}") || return 1
    echo "$tasks" | grep -qE ' Shutdown (Failed|Rejected)' &&
        ! echo "$tasks" | grep -qvE ' Shutdown | Complete Complete'
}

is_job=$(field '{{if .JobStatus}}yes{{end}}')
# shellcheck disable=SC2016 # variables of the template
schedule=$(field '{{range $name, $value := .Spec.Labels}}{{if eq $name "swarm.cron.schedule"}}{{$value}}{{end}}{{end}}')
earlier=$(docker service ps --format '{{.ID}}' "$service")

docker service update --image "$image" --with-registry-auth --quiet "$service" &
client=$!
trap 'kill "$client" 2>/dev/null; exit 1' HUP INT TERM

# Docker's client waits for ever for a failed job, unless the managers are of version 0.5.0 or later.
polls=0
while [ -n "$is_job" ] && [ -z "$schedule" ] && kill -0 "$client" 2>/dev/null; do
    sleep 1
    if job_has_failed; then polls=$((polls + 1)); else polls=0; fi
    if [ "$polls" -ge 3 ] && kill "$client" 2>/dev/null; then fail "the job has failed"; fi
done
wait "$client" || fail "the release has failed"

# Docker's client also succeeds when an update has failed and was rolled back.
state=$(field '{{with .UpdateStatus}}{{.State}}: {{.Message}}{{end}}')
case $state in paused:* | rollback_*) fail "$state" ;; esac

# No task tries a cron job's image before its next run. One that the registry has gets a digest.
if [ -n "$schedule" ] && ! field '{{.Spec.TaskTemplate.ContainerSpec.Image}}' | grep -q @sha256:; then
    docker service rollback --detach "$service" >/dev/null
    echo "$service: $image was not found in its registry, so the job keeps its earlier image" >&2
    exit 1
fi
