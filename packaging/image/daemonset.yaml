# One agent on every host, with the host's containerd. docs/start/install.md explains it.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: swarm-agent
  namespace: kube-system
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: swarm-agent
  updateStrategy:
    type: RollingUpdate
    # A host has one agent at a time, and one manager restarts at a time.
    rollingUpdate:
      maxSurge: 0
      maxUnavailable: 1
  minReadySeconds: 15
  template:
    metadata:
      labels:
        app.kubernetes.io/name: swarm-agent
    spec:
      hostNetwork: true
      hostPID: true
      automountServiceAccountToken: false
      # Kubernetes would set SWARM_... variables for a service whose name begins with "swarm".
      enableServiceLinks: false
      priorityClassName: system-node-critical
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - operator: Exists
      containers:
        - name: agent
          image: localhost/swarm-agent:0.7.0
          imagePullPolicy: IfNotPresent
          securityContext:
            privileged: true
          # Every variable of docs/reference/options.md works here. Paths are the host's.
          env:
            - name: SWARM_CONTAINERD
              value: /run/containerd/containerd.sock
          readinessProbe:
            exec:
              command: [/usr/bin/swarm-manager, --host, "unix:///host/run/swarm/swarm.sock", version]
            timeoutSeconds: 5
          # For the probe only: the agent itself runs in the host's mount namespace.
          volumeMounts:
            - name: run
              mountPath: /host/run
              readOnly: true
      volumes:
        - name: run
          hostPath:
            path: /run
