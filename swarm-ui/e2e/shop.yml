# No task runs on the manager, where the browser is: Chromium aborts its requests whenever an
# interface of its network namespace changes.

services:
  web:
    image: app:1
    environment:
      NODE: "{{.Node.Hostname}}"
    command:
      - sh
      - -c
      - |
        echo "started version $$VERSION"
        echo '<img src="/from-a-log" onerror="alert(1)"><script>alert(2)</script>'
        echo 'cannot find the needle' >&2
        while sleep 1; do [ -e /tmp/call ] && echo | nc -w 1 db 5432 >/dev/null 2>&1; done
    stop_signal: SIGKILL
    deploy:
      labels:
        note: <img src="/from-a-label" onerror="alert(3)">
      placement:
        constraints: [node.role == worker]
      update_config: { parallelism: 0, monitor: 1s }
      rollback_config: { parallelism: 0, monitor: 1s }

  db:
    image: app:1
    command: httpd -f -p 5432
    volumes: ["data:/data"]
    deploy:
      placement:
        constraints: [node.hostname == host2]

  report:
    image: app:1
    deploy:
      placement:
        constraints: [node.labels.gpu == true]

volumes:
  data:
