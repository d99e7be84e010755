//! The files of the `buildkitd` that we start, and its configuration (`buildkitd.toml` in
//! BuildKit's manual).

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::Ipv4Addr,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

/// The label of a worker with the address for `host-gateway`. buildx reads it, too.
pub(crate) const HOST_GATEWAY_LABEL: &str = "org.mobyproject.buildkit.worker.moby.host-gateway-ip";

/// What a `buildkitd` needs to work like the agent.
#[derive(Clone, Debug)]
pub struct DaemonConfig {
    /// Its binary: a path, or a name to look for in `PATH`.
    pub binary: PathBuf,
    /// The directory for its state.
    pub state_dir: PathBuf,
    /// The directory for its sockets and its configuration.
    pub run_dir: PathBuf,
    /// containerd's socket.
    pub containerd: PathBuf,
    /// The agent's containerd namespace.
    pub namespace: String,
    /// containerd's snapshotter.
    pub snapshotter: String,
    /// What runs the steps.
    pub runtime: Runtime,
    /// Where the specifications of CDI devices are, for `RUN --device`.
    pub cdi_spec_dirs: Vec<PathBuf>,
    /// The host's address on the network `bridge`.
    pub gateway: Ipv4Addr,
    /// The URLs of Docker Hub's mirrors.
    pub mirrors: Vec<String>,
    /// `HOST[:PORT]` of the registries that may have an unverified certificate or no TLS.
    pub insecure_registries: Vec<String>,
    /// Each may have a directory `HOST[:PORT]` with that server's CAs and client certificates.
    pub certs_dirs: Vec<PathBuf>,
}

/// An OCI runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Runtime {
    /// A binary with runc's command line.
    Binary(String),
    /// A shim of containerd.
    Shim(String),
}

/// The tables of a TOML file by their headers, each with its values.
type Tables = BTreeMap<String, BTreeMap<&'static str, Value>>;

impl DaemonConfig {
    pub(super) fn root(&self) -> PathBuf {
        self.state_dir.join("root")
    }

    /// For the mounts of steps, and for contexts.
    pub(crate) fn temporary_dir(&self) -> PathBuf {
        self.state_dir.join("tmp")
    }

    pub(super) fn log(&self) -> PathBuf {
        self.state_dir.join("buildkitd.log")
    }

    pub(super) fn file(&self) -> PathBuf {
        self.run_dir.join("buildkitd.toml")
    }

    pub(super) fn socket(&self) -> PathBuf {
        self.run_dir.join("buildkitd.sock")
    }

    /// For the plugins and the configuration of CNI.
    pub(super) fn cni_dir(&self) -> PathBuf {
        self.run_dir.join("cni")
    }

    pub(super) fn cni_file(&self) -> PathBuf {
        self.cni_dir().join("bridge.conf")
    }

    /// The text of `buildkitd.toml`.
    pub(super) fn text(&self, apparmor_profile: Option<&str>) -> String {
        // JSON's strings, booleans and arrays are valid TOML.
        let mut lines = vec![
            format!("root = {}", path(&self.root())),
            // The same that dockerd grants.
            r#"insecure-entitlements = ["network.host", "device"]"#.to_owned(),
        ];
        let tables = self.own_tables(apparmor_profile.unwrap_or_default());
        for (header, values) in tables.into_iter().chain(self.registry_tables()) {
            lines.push(format!("\n[{header}]"));
            lines.extend(values.iter().map(|(key, it)| format!("\"{key}\" = {it}")));
        }
        lines.join("\n") + "\n"
    }

    fn own_tables(&self, apparmor_profile: &str) -> Tables {
        let worker = [
            ("enabled", json!(true)),
            ("address", path(&self.containerd)),
            ("namespace", json!(self.namespace)),
            ("snapshotter", json!(self.snapshotter)),
            ("defaultCgroupParent", json!(format!("/{}", self.namespace))),
            ("apparmor-profile", json!(apparmor_profile)),
            ("networkMode", json!("cni")),
            ("cniConfigPath", path(&self.cni_file())),
            ("cniBinaryPath", path(&self.cni_dir())),
        ];
        let mut tables = Tables::from([("worker.containerd".to_owned(), worker.into())]);
        let mut set = |table: &str, key, value| {
            let table = tables.entry(table.to_owned()).or_default();
            table.insert(key, value);
        };
        let address = format!("unix://{}", self.socket().display());
        set("grpc", "address", json!([address]));
        set("otel", "socketPath", path(&self.run_dir.join("otel.sock")));
        let cdi_spec_dirs = self.cdi_spec_dirs.iter().map(|it| path(it));
        set("cdi", "specDirs", cdi_spec_dirs.collect());
        set("worker.oci", "enabled", json!(false));
        let gateway = json!(self.gateway.to_string());
        set("worker.containerd.labels", HOST_GATEWAY_LABEL, gateway);
        let shim = match &self.runtime {
            Runtime::Shim(name) => name,
            Runtime::Binary(name) => {
                let options = "worker.containerd.runtime.options";
                set(options, "BinaryName", json!(name));
                "io.containerd.runc.v2"
            }
        };
        set("worker.containerd.runtime", "name", json!(shim));
        tables
    }

    fn registry_tables(&self) -> Tables {
        let mut tables = Tables::new();
        let mut set = |host: &str, key, value| {
            let table = tables.entry(format!("registry.{}", json!(host)));
            table.or_default().insert(key, value);
        };
        let mut mirrors = Vec::new();
        for (scheme, rest) in self.mirrors.iter().filter_map(|url| url.split_once("://")) {
            let host = rest.split('/').next().unwrap_or_default();
            set(host, "http", json!(scheme == "http"));
            mirrors.push(rest.trim_end_matches('/'));
        }
        set("docker.io", "mirrors", json!(mirrors));
        // Both together mean: TLS without verification, or else plain HTTP.
        let insecure = self.insecure_registries.iter();
        for host in insecure.filter(|host| *host != "docker.io") {
            set(host, "http", json!(true));
            set(host, "insecure", json!(true));
        }
        for host in self.hosts_with_certificates() {
            let directories = self.certs_dirs.iter().map(|it| path(&it.join(&host)));
            let name = host.replace("registry-1.docker.io", "docker.io");
            set(&name, "tlsconfigdir", directories.collect());
        }
        tables
    }

    fn hosts_with_certificates(&self) -> BTreeSet<String> {
        let listed = self.certs_dirs.iter().flat_map(fs::read_dir);
        let entries = listed.flatten().flatten();
        let directories = entries.filter(|entry| entry.path().is_dir());
        let names = directories.map(|entry| entry.file_name().into_string());
        names.flatten().collect()
    }
}

fn path(path: &Path) -> Value {
    json!(path.to_string_lossy())
}

/// Makes a directory, and those above it, for root alone.
pub(crate) fn make_private_dir(path: &Path) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true).mode(0o700).create(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_has_the_agents_containerd_and_registries() {
        let certs = tempfile::tempdir().unwrap();
        fs::create_dir(certs.path().join("r.test:443")).unwrap();
        let config = DaemonConfig {
            binary: PathBuf::new(),
            state_dir: "/s\"".into(),
            run_dir: "/r".into(),
            containerd: "/c.sock".into(),
            namespace: "swarm".to_owned(),
            snapshotter: "zfs".to_owned(),
            runtime: Runtime::Binary("crun".to_owned()),
            cdi_spec_dirs: vec!["/cdi".into()],
            gateway: Ipv4Addr::new(172, 17, 0, 1),
            mirrors: vec!["http://m.test:1/hub/".to_owned()],
            insecure_registries: vec!["i.test".to_owned()],
            certs_dirs: vec![certs.path().to_owned()],
        };
        let text = config.text(Some("profile"));
        let trusted = certs.path().join("r.test:443");
        for part in [
            r#"root = "/s\"/root""#,
            "[grpc]\n\"address\" = [\"unix:///r/buildkitd.sock\"]",
            "[worker.containerd]\n\"address\" = \"/c.sock\"\n\"apparmor-profile\" = \"profile\"",
            r#"insecure-entitlements = ["network.host", "device"]"#,
            "[cdi]\n\"specDirs\" = [\"/cdi\"]",
            r#""namespace" = "swarm""#,
            r#""snapshotter" = "zfs""#,
            "[worker.containerd.runtime.options]\n\"BinaryName\" = \"crun\"",
            "[registry.\"docker.io\"]\n\"mirrors\" = [\"m.test:1/hub\"]",
            "[registry.\"m.test:1\"]\n\"http\" = true\n\n",
            "[registry.\"i.test\"]\n\"http\" = true\n\"insecure\" = true",
            &format!("\"tlsconfigdir\" = [\"{}\"]", trusted.display()),
        ] {
            assert!(text.contains(part), "no {part} in\n{text}");
        }
    }
}
