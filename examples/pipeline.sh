#!/bin/sh
# Deploys a stack from a pipeline, and fails unless its services run the new version. It needs
# ssh and a `docker`, which may be Docker's client or ours. docs/operate/remote.md walks through it.
#
#   DOCKER_HOST=ssh://deploy@192.0.2.11 ./pipeline.sh web.yml site
set -eu

file=${1:?usage: pipeline.sh FILE STACK}
stack=${2:?usage: pipeline.sh FILE STACK}
: "${DOCKER_HOST:?must name a manager, as ssh://USER@HOST}"
: "${SSH_KEY:?must contain the private key}"
: "${SSH_KNOWN_HOSTS:?must contain the host key of the manager}"

# The client runs the first ssh on the PATH. This one knows the keys, so ~/.ssh stays as it is.
keys=$(mktemp -d)
trap 'rm -rf "$keys"' EXIT
trap 'exit 1' HUP INT TERM
printf '%s\n' "$SSH_KEY" >"$keys/key"
chmod 600 "$keys/key"
printf '%s\n' "$SSH_KNOWN_HOSTS" >"$keys/known_hosts"
cat >"$keys/ssh" <<END
#!/bin/sh
exec "$(command -v ssh)" -i "$keys/key" -o IdentitiesOnly=yes -o BatchMode=yes \\
    -o UserKnownHostsFile="$keys/known_hosts" -o StrictHostKeyChecking=yes "\$@"
END
chmod 700 "$keys/ssh"
PATH=$keys:$PATH

# Prints a line for each service of the stack: its name, and this template.
each_service() {
    services=$(docker stack services --quiet "$stack") || return
    # shellcheck disable=SC2086 # one argument for each service
    [ -z "$services" ] || docker service inspect --format "{{.Spec.Name}} $1" $services
}

failed_jobs() {
    each_service '{{with .JobStatus}}{{.LastExecution}}{{end}}: {{with .UpdateStatus}}{{.Message}}{{end}}' 2>/dev/null |
        grep ': the run has failed'
}

earlier=$(failed_jobs) || true
exec 3<&0
docker stack deploy --compose-file "$file" --with-registry-auth --detach=false --quiet "$stack" <&3 &
client=$!
trap 'kill "$client" 2>/dev/null; exit 1' HUP INT TERM

# Docker's client waits for one service after another, and so for ever for one that needs a failed job.
while kill -0 "$client" 2>/dev/null; do
    sleep 2
    if failed_jobs | grep -vxF "$earlier" >&2; then
        kill "$client" 2>/dev/null || true
        exit 1
    fi
done
wait "$client"

# Docker's client also succeeds when an update has failed and was rolled back.
states=$(each_service '{{with .UpdateStatus}}{{.State}}{{end}}')
if echo "$states" | grep -E ' (paused|rollback_.*)$' >&2; then
    docker stack ps --no-trunc --filter desired-state=shutdown "$stack" >&2
    exit 1
fi

# No task tries a cron job's image before its next run. One that the registry has gets a digest.
# shellcheck disable=SC2016 # a variable of the template
images=$(each_service '{{range $name, $_ := .Spec.Labels}}{{$name}} {{end}}{{.Spec.TaskTemplate.ContainerSpec.Image}}')
echo "$images" | awk '/ swarm\.cron\.schedule / && $NF !~ /@sha256:/ {
    print $1 ": " $NF " was not found in its registry"; failed = 1 } END { exit failed }' >&2
docker stack services "$stack"
