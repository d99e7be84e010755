# Prometheus alerting rules for a swarm. They fire for the problems that `swarm-manager status` lists,
# and for nothing else. docs/operate/monitoring.md says how to use them.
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
