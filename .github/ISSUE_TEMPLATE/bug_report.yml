name: Bug report
description: Something does not work as the manual says.
labels: [bug]
body:
  - type: textarea
    id: behaviour
    attributes:
      label: What did you do, what happened, and what did you expect?
      description: Give the commands or the stack file, their output, and the time.
    validations:
      required: true
  - type: textarea
    id: bundle
    attributes:
      label: Bundle
      description: >-
        Run `swarm-manager status --bundle bundle.tar.gz` on a manager soon after the fault, and drop the file here.
        Without a quorum, run it on each affected node. Secrets, environment values and tokens are removed, but names and
        addresses are not, so read it first. If the agent does not start, paste the output of `swarm-agent check` and
        `journalctl -u swarm-agent -n 50` instead.
    validations:
      required: true
