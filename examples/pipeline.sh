#!/bin/sh
# Deploys a stack from a pipeline, and fails unless its services run the new version. It needs
# ssh and a `docker`, which may be Docker's client or ours. docs/remote.md walks through it.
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

docker stack deploy --compose-file "$file" --with-registry-auth --detach=false --quiet "$stack"

# Docker's client also succeeds when an update has failed and was rolled back.
services=$(docker stack services --quiet "$stack")
# shellcheck disable=SC2086 # one argument for each service
states=$(docker service inspect --format '{{.Spec.Name}} {{with .UpdateStatus}}{{.State}}{{end}}' $services)
if echo "$states" | grep -E ' (paused|rollback_.*)$' >&2; then exit 1; fi
docker stack services "$stack"
