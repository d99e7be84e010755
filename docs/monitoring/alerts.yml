# Prometheus alerting rules for a swarm. The first three cover the problems that `swarm-manager status`
# lists; the others name a service or a node. docs/operate/monitoring.md says how to use them.
groups:
  - name: swarm
    rules:
      - alert: SwarmHasErrors
        expr: max by (kind) (swarm_problems{severity="error"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Errors of the kind {{ $labels.kind }} in the swarm: {{ $value }}'
          description: Something is out of service. `swarm-manager status` names it, with the cause and the next command.
      - alert: SwarmHasWarnings
        expr: max by (kind) (swarm_problems{severity="warning"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Warnings of the kind {{ $labels.kind }} in the swarm: {{ $value }}'
          description: '`swarm-manager status` names each, with the cause and the next command.'
      - alert: SwarmProblemsAreUnknown
        expr: absent(swarm_problems)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No manager reports the problems of the swarm
          description: The managers are down, or Prometheus does not reach them. Run `swarm-manager status` on a node.
      - alert: SwarmHasNoLeader
        expr: max(swarm_manager_leader) < 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: The swarm has no leader
          description: Services cannot be changed, and lost tasks are not replaced. Start enough managers for a quorum.
      - alert: SwarmNodeIsDown
        expr: max by (state) (swarm_manager_nodes{state="down"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} nodes of the swarm are down'
          description: Their tasks run elsewhere. `swarm-manager node ls` names the nodes.
      - alert: SwarmServiceMissesTasks
        expr: max by (service) (swarm_service_tasks_desired - swarm_service_tasks_running) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Service {{ $labels.service }} is missing {{ $value }} tasks'
          description: '`swarm-manager service ps --no-trunc {{ $labels.service }}` says why.'
      - alert: SwarmServiceRefusesConnections
        expr: sum by (service) (rate(swarm_service_refused_total[1m])) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Service {{ $labels.service }} has no backend available'
          description: Clients are refused. `swarm-manager service ps {{ $labels.service }}` shows its tasks.
      - alert: SwarmTaskIsEjected
        expr: max by (service, task) (swarm_service_ejected) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'Task {{ $labels.task }} refuses connections or cannot be reached'
          description: The other tasks get its connections. `swarm-manager service ps --no-trunc {{ $labels.service }}` says why.
      - alert: SwarmDataPathMapIsFull
        expr: swarm_datapath_map_entries{map!~".*_opening"} / swarm_datapath_map_capacity > 0.9
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The eBPF map {{ $labels.map }} of {{ $labels.instance }} is almost full'
          description: The node needs more memory, or less of what the map holds; see docs/reference/limits.md.
      - alert: SwarmDataPathDropsPackets
        expr: sum by (instance, reason) (rate(swarm_datapath_dropped_packets_total{reason!~"NoFlow|Multicast|Protocol|Unasked|Suppressed|Banned"}[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} drops packets: {{ $labels.reason }}'
          description: '`swarm-agent datapath watch` on the node prints them; docs/reference/drops.md explains the reason.'
      - alert: SwarmPolicyBlocksService
        expr: sum by (source, destination) (rate(swarm_traffic_dropped_packets_total{source_kind="service", reason=~"Policy|EgressPolicy"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'A policy keeps dropping packets from {{ $labels.source }} to {{ $labels.destination }}'
          description: A rule is missing, or the service tries what it should not. `swarm-manager map` shows the port and the policy.
      - alert: SwarmManagerIsBehind
        expr: swarm_raft_last_index - swarm_raft_applied_index > 1000
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The manager on {{ $labels.instance }} has not applied {{ $value }} Raft entries'
          description: Its disk or CPU is too slow.
      - alert: SwarmNodeIsNotMeasured
        expr: min by (instance, part) (swarm_measured) < 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Cannot collect the {{ $labels.part }} metrics of {{ $labels.instance }}'
          description: The log of swarm-agent on the node says why, with `--log debug`.
