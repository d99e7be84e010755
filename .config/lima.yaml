# A Debian machine for macOS, in which the README's commands are meant to work. It is untested.
#   limactl start --name swarm .config/lima.yaml
#   limactl shell swarm sudo -i
# Clone the repository inside it: containers cannot run on a shared directory.
minimumLimaVersion: 1.1.0
base: template://_images/debian-12
cpus: 4
memory: 8GiB
disk: 60GiB
# The labs start their own.
containerd: { system: false, user: false }
provision:
  - mode: system
    script: |
      #!/bin/sh
      set -eu
      [ -x ~root/.cargo/bin/rustup ] && exit
      apt-get update -q
      apt-get install -q -y --no-install-recommends ca-certificates curl gcc git libc6-dev
      curl --proto '=https' -fsS https://sh.rustup.rs | HOME=/root sh -s -- -y --profile minimal --default-toolchain none
