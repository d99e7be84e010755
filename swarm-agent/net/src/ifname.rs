//! The names of the host's ends of tasks' veth pairs.

/// Name of the interface on the host: `sw` and eleven hexadecimal digits of a hash of the task and
/// the interface. The kernel permits fifteen bytes. The hash is FNV-1a, so that it is the same in
/// every build.
pub fn host_ifname(sandbox: &str, ifname: &str) -> String {
    let bytes = sandbox.bytes().chain(*b"/").chain(ifname.bytes());
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    format!("sw{:011x}", hash >> 20)
}

/// Whether a name is one of [`host_ifname`].
pub(crate) fn is_task_interface(ifname: &str) -> bool {
    let digits = ifname.strip_prefix("sw").filter(|rest| rest.len() == 11);
    digits.is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
