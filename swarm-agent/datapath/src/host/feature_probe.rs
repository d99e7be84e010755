//! Probes the features of this host's kernel. The result is printed as a table with the fallbacks,
//! and checked before the data path is opened.

use std::fmt;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use aya::programs::{SchedClassifier, TcAttachType};
use swarm_abi::config::{Config, ROUTE_WITH_SOURCE};

use crate::bpf::bpffs;
use crate::btf;
use crate::error::DataPathError;
use crate::host::fib_lookup;
use crate::host::kernel_version::{is_at_least, release};
use crate::host::xdp::{IngressHook, xdp_nic_labels};

/// The oldest kernel under which the programs are tested.
const OLDEST: (u32, u32) = (6, 1);
/// The first kernel whose FIB lookup gives programs the source address of a route. Older ones
/// may have a backport.
const ROUTE_SOURCE: (u32, u32) = (6, 7);

/// Capabilities by number (linux/capability.h).
const CAPABILITIES: [(u32, &str); 4] = [
    (12, "CAP_NET_ADMIN"),
    (21, "CAP_SYS_ADMIN"),
    (38, "CAP_PERFMON"),
    (39, "CAP_BPF"),
];

/// What was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    /// Release of the running kernel.
    pub kernel: String,
    pub missing_capabilities: Vec<&'static str>,
    /// Programs can be attached by links that outlive the agent (kernel 6.6).
    pub tcx: bool,
    /// The FIB lookup gives programs the source address of a route (kernel 6.7).
    pub route_source: bool,
    /// The kernel has BTF, which gives the offsets of the checksum fields in `sk_buff`.
    pub btf: bool,
    /// The directory for pins is, or will be made, on a BPF file system.
    pub bpffs: bool,
    /// Mount point of cgroup v2.
    pub cgroup2: Option<PathBuf>,
    /// The host's NICs whose drivers forward packets for published ports.
    pub xdp_nic_labels: Vec<String>,
}

/// Probes the running kernel. `bpffs` is the directory for pins.
pub fn probe(bpffs: &Path) -> Probe {
    let kernel = release();
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    Probe {
        route_source: is_at_least(&kernel, ROUTE_SOURCE)
            || btf::has_constant("BPF_FIB_LOOKUP_SRC") == Some(true),
        kernel,
        missing_capabilities: missing_capabilities(&status),
        tcx: SchedClassifier::query_tcx(c"lo", TcAttachType::Ingress).is_ok(),
        btf: Path::new("/sys/kernel/btf/vmlinux").exists(),
        bpffs: bpffs::is_bpffs(bpffs).unwrap_or(false),
        cgroup2: cgroup2(&mounts),
        xdp_nic_labels: xdp_nic_labels(IngressHook::Auto),
    }
}

impl Probe {
    /// With `--ingress-hook xdp`, more NICs than the known ones get the program.
    pub fn with_hook(mut self, hook: IngressHook) -> Self {
        if hook == IngressHook::Xdp {
            self.xdp_nic_labels = xdp_nic_labels(hook);
        }
        self
    }

    /// The warning about a kernel that is older than all tested ones.
    pub fn untested(&self) -> Option<String> {
        let (kernel, (major, minor)) = (&self.kernel, OLDEST);
        (!is_at_least(kernel, OLDEST))
            .then(|| format!("kernel {kernel} is untested: the tests begin with {major}.{minor}"))
    }

    /// Adds what the programs must know about this kernel. Fails if this process can load none.
    pub(crate) fn configure(&self, mut config: Config) -> Result<Config, DataPathError> {
        /// `PROC_USER_INIT_INO` (linux/proc_ns.h).
        const INITIAL_USER_NAMESPACE: u64 = 0xefff_fffd;
        if fs::metadata("/proc/self/ns/user").is_ok_and(|it| it.ino() != INITIAL_USER_NAMESPACE) {
            return Err(DataPathError::UserNamespace);
        }
        self.require_capabilities()?;
        if self.route_source {
            config.route_flags = ROUTE_WITH_SOURCE;
        }
        config.has_xfrm = fib_lookup::has_xfrm().into();
        config.skb = btf::skb_layout().map_err(DataPathError::NoKernelTypes)?;
        Ok(config)
    }

    /// Fails with the capabilities that this process lacks.
    pub fn require_capabilities(&self) -> Result<(), DataPathError> {
        if !self.missing_capabilities.is_empty() {
            let missing = self.missing_capabilities.clone();
            return Err(DataPathError::MissingCapabilities { missing });
        }
        Ok(())
    }

    fn rows(&self) -> [(&'static str, String, &'static str); 8] {
        let either =
            |found: bool, yes: &'static str, no: &'static str| if found { yes } else { no };
        let yes = |found: bool| either(found, "yes", "no").to_owned();
        let capabilities = if self.missing_capabilities.is_empty() {
            "all".to_owned()
        } else {
            format!("missing {}", self.missing_capabilities.join(", "))
        };
        let usable = either(
            is_at_least(&self.kernel, OLDEST),
            "supported",
            "untested: `swarm-agent check` tries it",
        );
        let attach = either(self.tcx, "tcx links", "clsact filters (tcx needs 6.6)");
        let source = either(
            self.route_source,
            "from the FIB lookup",
            "the interface's primary address (routes need 6.7)",
        );
        let types = either(
            self.btf,
            "gives the layout of sk_buff",
            "needed: CONFIG_DEBUG_INFO_BTF",
        );
        let pins = either(self.bpffs, "pins are kept here", "mounted by the agent");
        let cgroup = self.cgroup2.as_ref().map(|path| path.display().to_string());
        let host = either(
            cgroup.is_some(),
            "localhost:PORT reaches services",
            "localhost:PORT does not reach services",
        );
        let (nics, forwards) = if self.xdp_nic_labels.is_empty() {
            ("no".to_owned(), "published ports are forwarded by tc")
        } else {
            (
                self.xdp_nic_labels.join(", "),
                "forwards published ports with --ingress-hook auto or xdp",
            )
        };
        [
            ("kernel", self.kernel.clone(), usable),
            ("capabilities", capabilities, "load and attach programs"),
            ("tcx", yes(self.tcx), attach),
            ("route source", yes(self.route_source), source),
            ("btf", yes(self.btf), types),
            ("bpffs", yes(self.bpffs), pins),
            ("cgroup v2", cgroup.unwrap_or_else(|| "no".to_owned()), host),
            ("xdp", nics, forwards),
        ]
    }
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<14} {:<28} USED", "FEATURE", "HERE")?;
        for (feature, here, used) in self.rows() {
            writeln!(f, "{feature:<14} {here:<28} {used}")?;
        }
        Ok(())
    }
}

/// Reads the effective set from the text of /proc/self/status.
fn missing_capabilities(status: &str) -> Vec<&'static str> {
    let effective = status
        .lines()
        .find_map(|line| line.strip_prefix("CapEff:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .unwrap_or(0);
    let lacks = |number: u32| effective & (1 << number) == 0;
    CAPABILITIES
        .iter()
        .filter(|(number, _)| lacks(*number))
        .map(|(_, name)| *name)
        .collect()
}

/// The first mount of type cgroup2 in the text of /proc/self/mounts.
fn cgroup2(mounts: &str) -> Option<PathBuf> {
    mounts.lines().find_map(|line| {
        let mut words = line.split(' ');
        let path = words.nth(1)?;
        (words.next()? == "cgroup2").then(|| PathBuf::from(path))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_compared_by_number() {
        for (release, expected) in [
            ("6.18.44-fc-v595", true),
            ("6.1.0-28-amd64", true),
            ("5.15.0-91-generic", false),
            ("5.14.0-427.el9.x86_64", false),
            ("5.4", false),
            ("10.0-rc1", true),
            ("", false),
            ("linux", false),
        ] {
            assert_eq!(is_at_least(release, OLDEST), expected, "{release}");
        }
    }

    #[test]
    fn capabilities_and_cgroup_are_read_from_proc() {
        assert!(missing_capabilities("Name:\tx\nCapEff:\t000001ffffffffff\n").is_empty());
        let user = missing_capabilities("CapEff:\t0000000000000000\n");
        assert_eq!(
            user,
            ["CAP_NET_ADMIN", "CAP_SYS_ADMIN", "CAP_PERFMON", "CAP_BPF"]
        );
        let mounts = "tmpfs /sys/fs/cgroup tmpfs rw 0 0\n\
                      cgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0\n";
        assert_eq!(
            cgroup2(mounts),
            Some(PathBuf::from("/sys/fs/cgroup/unified"))
        );
        assert_eq!(cgroup2("tmpfs / tmpfs rw 0 0\n"), None);
    }

    #[test]
    fn an_old_kernel_is_untested_and_has_fallbacks() {
        let old = Probe {
            kernel: "5.4.0".to_owned(),
            missing_capabilities: Vec::new(),
            tcx: false,
            route_source: false,
            btf: false,
            bpffs: false,
            cgroup2: None,
            xdp_nic_labels: Vec::new(),
        };
        assert_eq!(
            old.untested().unwrap(),
            "kernel 5.4.0 is untested: the tests begin with 6.1"
        );
        assert!(old.to_string().contains("clsact filters (tcx needs 6.6)"));
    }
}
