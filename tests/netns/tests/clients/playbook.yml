# Each task sets as many options as go together, because each costs a second.
- hosts: localhost
  connection: local
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    image: "{{ lookup('env', 'IMAGE', default=undef()) }}"
  module_defaults:
    group/community.docker.docker:
      docker_host: "{{ lookup('env', 'DOCKER_HOST', default=undef()) }}"
  tasks:
    - community.docker.docker_swarm:
        labels: {tier: test}
        task_history_retention_limit: 3
        snapshot_interval: 5000
        keep_old_snapshots: 1
        log_entries_for_slow_followers: 100
        election_tick: 20
        heartbeat_tick: 2
        dispatcher_heartbeat_period: 10000000000
        node_cert_expiry: 864000000000000

    - community.docker.docker_node:
        hostname: "{{ node }}"
        labels: {zone: a}
        availability: active
        role: manager

    - community.docker.docker_network:
        name: back
        driver: overlay
        scope: swarm
        attachable: true
        internal: true
        labels: {a: "1"}
        driver_options: {com.docker.network.driver.mtu: "1400"}
        ipam_driver: default
        ipam_driver_options: {a: b}
        ipam_config: [{subnet: 10.8.0.0/24, gateway: 10.8.0.254, iprange: 10.8.0.0/25}]

    - community.docker.docker_network:
        name: front
        enable_ipv6: true
        driver_options: {com.docker.network.bridge.name: br-front, com.docker.network.bridge.enable_icc: "true"}
        ipam_driver_options: {c: d}
        ipam_config:
          - {subnet: 10.9.0.0/24, gateway: 10.9.0.1, aux_addresses: {router: 10.9.0.2}}
          - {subnet: "fd00:9::/64"}

    - community.docker.docker_volume:
        name: memory
        labels: {a: "1"}
        driver_options: {type: tmpfs, device: tmpfs, o: size=1m}
        recreate: options-changed

    - community.docker.docker_secret: {name: key, data: s, labels: {a: "1"}}

    - community.docker.docker_config: {name: conf, data: c, template_driver: golang}

    - community.docker.docker_swarm_service:
        name: web
        image: "{{ image }}"
        resolve_image: true
        replicas: 1
        command: [sleep]
        args: ["600"]
        env: {A: "1", B: ""}
        user: "1:2"
        groups: ["3"]
        working_dir: /tmp
        hostname: box
        hosts: {db: 192.0.2.7}
        dns: [192.0.2.53]
        dns_search: [example.org]
        dns_options: ["ndots:2"]
        labels: {a: "1"}
        container_labels: {b: "2"}
        sysctls: {net.core.somaxconn: "99"}
        cap_add: [NET_ADMIN]
        cap_drop: [CAP_CHOWN]
        tty: true
        read_only: true
        init: false
        stop_signal: SIGKILL
        stop_grace_period: 1s
        healthcheck: {test: "true", interval: 1m, timeout: 10s, start_period: 1s, retries: 2}
        logging: {driver: json-file, options: {max-size: 1m}}
        limits: {cpus: 0.5, memory: 64M}
        reservations: {cpus: 0.1, memory: 8M}
        placement: {constraints: [node.labels.zone == a], preferences: [{spread: node.labels.zone}], replicas_max_per_node: 2}
        restart_config: {condition: on-failure, delay: 2s, max_attempts: 3, window: 1m}
        update_config: {parallelism: 2, delay: 1s, failure_action: rollback, monitor: 2s, max_failure_ratio: 0.1, order: start-first}
        rollback_config: {parallelism: 0, delay: 3s, failure_action: continue, monitor: 4s, max_failure_ratio: 0.3, order: stop-first}
        networks: [{name: back, aliases: [www], options: {com.docker.network.endpoint.ifname: back0}}]
        publish: [{published_port: 8080, target_port: 80}, {target_port: 53, protocol: udp, mode: ingress}]
        secrets: [{secret_name: key, filename: k, uid: "1", gid: "2", mode: 256}]
        configs: [{config_name: conf, filename: /tmp/conf}]
        mounts:
          - {type: bind, source: /usr/share, target: /a, readonly: true, propagation: rprivate}
          - {type: volume, source: plain, target: /b, no_copy: true, labels: {c: "3"}}
          - {type: volume, source: other, target: /c, driver_config: {name: local, options: {type: tmpfs, device: tmpfs}}}
          - {type: tmpfs, target: /d, tmpfs_size: 1M, tmpfs_mode: 448}

    - community.docker.docker_swarm_service:
        name: everywhere
        image: "{{ image }}"
        mode: global
        endpoint_mode: dnsrr
        networks: [back]
        healthcheck: {test: [NONE]}
        placement: {constraints: [node.labels.zone == b]}

    - community.docker.docker_container:
        name: box
        image: "{{ image }}"
        comparisons: {networks: strict, labels: strict, mounts: strict, volumes: strict, exposed_ports: strict, env: strict}
        entrypoint: [sleep]
        command: ["600"]
        env: {A: "1", B: ""}
        user: "1:2"
        groups: ["3"]
        working_dir: /tmp
        hostname: box
        domainname: example.org
        etc_hosts: {db: 192.0.2.7, gateway: host-gateway}
        dns_servers: [192.0.2.53]
        dns_search_domains: [example.org]
        dns_opts: ["ndots:2"]
        labels: {a: "1"}
        sysctls: {net.core.somaxconn: "99"}
        ulimits: ["nofile:100:200"]
        capabilities: [NET_ADMIN]
        cap_drop: [CHOWN]
        security_opts: [no-new-privileges, "label=level:s0"]
        devices: ["/dev/null:/dev/nothing:rw"]
        device_cgroup_rules: ["c 7:* rwm"]
        tty: true
        interactive: true
        read_only: true
        init: false
        ipc_mode: shareable
        shm_size: 1M
        oom_score_adj: 5
        stop_signal: SIGKILL
        stop_timeout: 1
        restart_policy: on-failure
        restart_retries: 3
        healthcheck: {test: "true", interval: 1m, timeout: 10s, start_period: 1s, start_interval: 30s, retries: 2}
        log_driver: json-file
        log_options: {max-size: 1m}
        memory: 64M
        memory_reservation: 8M
        cpus: 0.5
        cpu_shares: 512
        pids_limit: 50
        exposed_ports: ["90", 7000-7002/udp]
        published_ports: ["8081:80", "127.0.0.1:8082:81/udp", "82"]
        networks:
          - {name: front, aliases: [www], ipv4_address: 10.9.0.5, ipv6_address: "fd00:9::5", mac_address: "02:00:00:00:00:01"}
          - {name: back}
        tmpfs: ["/run:size=1m"]
        volumes: [/anonymous, "/usr/share:/a:ro", "memory:/b"]
        mounts:
          - {type: bind, source: /usr/share, target: /c, read_only: true, propagation: rprivate, non_recursive: true}
          - {type: volume, source: third, target: /d, no_copy: true, labels: {c: "3"}, volume_driver: local}
          - {type: tmpfs, target: /e, tmpfs_size: 1M, tmpfs_mode: "700"}

    - community.docker.docker_container:
        name: sidecar
        image: "{{ image }}"
        entrypoint: []
        command: [sleep, "600"]
        network_mode: container:box
        pid_mode: container:box
        ipc_mode: container:box
        healthcheck: {test: [NONE]}
        restart_policy: unless-stopped
        stop_signal: SIGKILL

    - community.docker.docker_container:
        name: idle
        state: present
        image: "{{ image }}"
        container_default_behavior: compatibility
        command: ["true"]
        network_mode: default
        links: ["box:other"]
        volumes_from: ["sidecar:ro"]
        publish_all_ports: true
        privileged: true
        uts: host
        cgroupns_mode: host
        cpu_period: 50000
        cpu_quota: 25000
        platform: linux
