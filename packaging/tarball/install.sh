#!/bin/sh
# Installs or upgrades swarm with the same result as the packages. --remove removes it again, and
# keeps /etc/default/swarm-agent and /var/lib/swarm.
set -eu
cd "$(dirname "$0")"

fail() {
    echo "install.sh: $*" >&2
    exit 1
}

check_host() {
    [ "$(id -u)" = 0 ] || fail "must be run as root"
    if dpkg-query --search /usr/bin/swarm-agent >/dev/null 2>&1 ||
        rpm --query --file /usr/bin/swarm-agent >/dev/null 2>&1; then
        fail "swarm is installed as a package: use the package manager"
    fi
}

install_files() {
    usr/bin/swarm-agent --version >/dev/null || fail "the binaries do not run on this host"
    for tool in containerd runc systemd-sysusers; do
        command -v "$tool" >/dev/null || fail "$tool is not installed: install it first"
    done
    ./check-floor || exit 1
    umask 022
    # The files of the web page have other names in each release.
    rm -rf /usr/share/swarm
    find usr -type f | while read -r file; do
        mkdir -p "/${file%/*}"
        # Renamed into place: containerd may start the agent's binary as a log shim at any moment.
        cp "$file" "/$file.new"
        if [ -x "$file" ]; then chmod 755 "/$file.new"; else chmod 644 "/$file.new"; fi
        mv "/$file.new" "/$file"
    done
    mkdir -p /etc/default
    [ -e /etc/default/swarm-agent ] || cp etc/default/swarm-agent /etc/default/
    # fail2ban reads the operator's changes from swarm.local.
    mkdir -p /etc/fail2ban/action.d
    cp etc/fail2ban/action.d/swarm.conf /etc/fail2ban/action.d/
    sync
    /usr/libexec/swarm/host-setup installed
}

remove_files() {
    [ -x /usr/libexec/swarm/host-setup ] || fail "swarm is not installed"
    /usr/libexec/swarm/host-setup removing
    find usr -type f | while read -r file; do rm -f "/$file"; done
    rm -rf /usr/share/doc/swarm /usr/share/swarm /usr/libexec/swarm /etc/fail2ban/action.d/swarm.conf
    if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
}

case $* in
'') check_host && install_files ;;
--remove) check_host && remove_files ;;
*) fail "usage: install.sh [--remove]" ;;
esac
