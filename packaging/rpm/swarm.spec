# Packs the tree that `cargo xtask dist` has staged; it defines `version`, `tree` and `check_floor`.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none

Name: swarm
Version: %{version}
Release: 1
Summary: Container orchestrator with Docker Swarm's commands and an eBPF data plane
# Ours, and those of the libraries in THIRD-PARTY-NOTICES.
License: (Apache-2.0 OR MIT) AND Apache-2.0 AND BSD-2-Clause AND BSD-3-Clause AND ISC AND LGPL-2.1-or-later AND MIT AND MPL-2.0 AND Unicode-3.0 AND WTFPL AND Zlib
Requires: (containerd >= 1.6 or containerd.io >= 1.6)
Requires: (runc or containerd.io)
Requires: ca-certificates
Requires(pre): coreutils, sed
Requires(post): systemd, coreutils, grep
Requires(preun): systemd, coreutils
Recommends: /usr/bin/ps, /usr/bin/xz, /usr/bin/zstd
Suggests: git-core, restic >= 0.17

%description
swarm-agent runs a host's tasks through containerd and serves the Docker
Engine API. swarm-manager is the command line and the Raft manager.

%install
mkdir -p '%{buildroot}'
cp -a '%{tree}/.' '%{buildroot}'

%pre -f %{check_floor}

%post
/usr/libexec/swarm/host-setup installed

%filetriggerpostun -- /usr/bin/docker
if [ -x /usr/libexec/swarm/host-setup ]; then /usr/libexec/swarm/host-setup provide-docker; fi

%preun
if [ "$1" = 0 ]; then /usr/libexec/swarm/host-setup removing; fi

%postun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then systemctl daemon-reload; fi

%files
%defattr(-,root,root,-)
%config(noreplace) /etc/default/swarm-agent
%config(noreplace) /etc/fail2ban/action.d/swarm.conf
/usr/bin/*
/usr/lib/NetworkManager/conf.d/*
/usr/lib/systemd/network/*
/usr/lib/systemd/system/*
/usr/lib/sysusers.d/*
/usr/libexec/swarm
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/swarm
/usr/share/zsh/*/*
%doc /usr/share/doc/swarm
%doc /usr/share/man/*/*
