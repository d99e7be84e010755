//! The features of eBPF that the programs need, each probed by itself. The list names what a kernel
//! lacks. Only a trial load shows that it lacks nothing.

use aya::maps::MapType;
use aya::programs::ProgramType::{self, CgroupSockAddr, SchedClassifier, SockOps};
use aya::sys::{BpfHelper, is_helper_supported, is_map_supported, is_program_supported};

use self::Feature::{Flag, Helper, Map, Program};
use crate::btf;

#[derive(Clone, Copy)]
enum Feature {
    Program(ProgramType),
    Map(MapType),
    /// A helper of tc programs.
    Helper(BpfHelper),
    /// A helper's flag, which the verifier does not check. The kernel's BTF has its name.
    Flag,
}

#[rustfmt::skip]
const REQUIRED: [(&str, Feature); 15] = [
    ("tc programs (CONFIG_BPF_SYSCALL)", Program(SchedClassifier)),
    ("cgroup programs (CONFIG_CGROUP_BPF)", Program(CgroupSockAddr)),
    ("sock_ops programs", Program(SockOps)),
    ("arrays of maps", Map(MapType::ArrayOfMaps)),
    ("LPM tries", Map(MapType::LpmTrie)),
    ("LRU maps", Map(MapType::LruHash)),
    ("ring buffers", Map(MapType::RingBuf)),
    ("socket storage", Map(MapType::SkStorage)),
    ("bpf_fib_lookup", Helper(BpfHelper::BPF_FUNC_fib_lookup)),
    ("bpf_skc_lookup_tcp", Helper(BpfHelper::BPF_FUNC_skc_lookup_tcp)),
    ("bpf_redirect_neigh", Helper(BpfHelper::BPF_FUNC_redirect_neigh)),
    ("bpf_redirect_peer", Helper(BpfHelper::BPF_FUNC_redirect_peer)),
    ("bpf_ktime_get_coarse_ns", Helper(BpfHelper::BPF_FUNC_ktime_get_coarse_ns)),
    ("bpf_probe_read_kernel (CONFIG_BPF_EVENTS, and no lockdown=confidentiality)", Helper(BpfHelper::BPF_FUNC_probe_read_kernel)),
    ("BPF_F_ADJ_ROOM_ENCAP_L2_ETH", Flag),
];

/// The features that the running kernel denies having. A probe that fails proves nothing.
pub(crate) fn missing() -> Vec<&'static str> {
    let is_missing = |&(name, feature): &(&str, Feature)| {
        let is_present = match feature {
            Program(kind) => is_program_supported(kind).ok(),
            Map(kind) => is_map_supported(kind).ok(),
            Helper(helper) => is_helper_supported(SchedClassifier, helper).ok(),
            Flag => btf::has_constant(name),
        };
        is_present == Some(false)
    };
    REQUIRED
        .into_iter()
        .filter(is_missing)
        .map(|it| it.0)
        .collect()
}
