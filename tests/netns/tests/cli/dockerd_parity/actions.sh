#!/bin/sh
# Usage: actions.sh IMAGE
#
# Runs the usual actions against the one-node swarm at $DOCKER_HOST. IMAGE contains busybox. Prints
# one line for each inspected object and each event: a name, a space, and the JSON.
set -eu
image=$1
exec 3>&1 >/dev/null

show() {
    printf '%s ' "$1" >&3
    docker "$2" inspect "$3" | tr -d '\n' >&3
    echo >&3
}

# Waits until the output of a docker command matches a pattern.
await() {
    pattern=$1
    shift
    deadline=$(($(date +%s) + 60))
    until docker "$@" | grep -Eq "$pattern"; do
        [ "$(date +%s)" -lt "$deadline" ] || { echo "no '$pattern' from: docker $*" >&2; exit 1; }
        sleep 0.1
    done
}

create() {
    name=$1
    shift
    docker service create --detach --no-resolve-image --restart-condition none --name "$name" "$@"
}
task() { docker service ps --quiet --no-trunc "$1" | head -n 1; }
container() { docker ps --all --quiet --filter "label=com.docker.swarm.task.id=$(task "$1")"; }
await_task() { await "^$2" service ps --format '{{.CurrentState}}' "$1"; }

begin=$(date +%s.%N)
node=$(docker node ls --quiet)
docker network create --driver overlay --subnet 10.7.0.0/24 --label a=1 net
echo s | docker secret create --label a=1 key -
echo c | docker config create --label a=1 conf -
docker volume create --label a=1 data

create full --hostname box --network name=net,alias=other --env A=1 --user 1:2 --group 3 --workdir /tmp \
    --label s=1 --container-label c=1 --publish mode=host,published=8099,target=80 \
    --secret source=key,target=../key --config source=conf,target=/etc/../conf \
    --mount type=volume,source=data,target=/data --mount type=volume,source=new,target=/new,volume-label=b=2,volume-nocopy \
    --mount type=bind,source=/usr/share,target=/share,readonly --mount type=tmpfs,target=/scratch,tmpfs-size=1m \
    --sysctl net.core.somaxconn=99 --sysctl kernel.msgmax=9999 --ulimit nofile=100:200 --cap-add NET_ADMIN --cap-drop CHOWN \
    --limit-memory 64m --limit-cpu 0.5 --limit-pids 50 --reserve-memory 8m --host db:192.0.2.7 --dns-search example.org \
    --log-driver json-file --log-opt max-size=1m --stop-signal SIGUSR1 --stop-grace-period 1s \
    --health-cmd 'test ! -e /scratch/ill' --health-interval 200ms --health-retries 1 --entrypoint sleep "$image" 600
create exits "$image" sh -c 'exit 3'
create killed "$image" sleep 600
await_task full Running
show service service full
printf 'task ' >&3
docker inspect --type task "$(task full)" | tr -d '\n' >&3
echo >&3
show container container "$(container full)"
show network network net
show secret secret key
show config config conf
show volume volume data
show new-volume volume new
show node node "$node"
docker exec "$(container full)" sh -c 'cat /run/key /conf && touch /scratch/ill'
await_task full Failed

await_task exits Failed
show exited-container container "$(container exits)"
await . ps --quiet --filter name=killed
docker kill "$(container killed)"
await_task killed Failed

create idle --replicas 0 --update-monitor 1ms --rollback-monitor 1ms "$image" sleep 600
docker service update --detach --no-resolve-image --image other:1 idle
docker service rollback --detach idle
await '^rollback_completed' service inspect --format '{{.UpdateStatus.State}}' idle
docker service update --detach --constraint-add node.labels.none==1 idle
docker service scale --detach idle=1
docker node update --label-add a=1 "$node"
docker node update --availability pause "$node"
docker node update --availability active "$node"

docker service rm full exits killed idle
await '^Containers=0' info --format 'Containers={{.Containers}}'
await '^net$' network rm net 2>/dev/null
docker secret rm key
docker config rm conf
docker volume rm data new
docker events --since "$begin" --until "$(($(date +%s) + 1))" --format 'event {{json .}}' >&3
