//! Which system calls a container may make: the rules of Docker's default profile as of May 2026
//! (moby/profiles, `seccomp/default.json`). What no rule allows fails with EPERM.
//!
//! Docker allows ptrace and its relatives from Linux 4.8 on. Every kernel that we run on is newer,
//! so they are simply allowed.

use oci_spec::runtime::{
    Arch, Capability, LinuxSeccomp, LinuxSeccompAction as Action, LinuxSeccompArg,
    LinuxSeccompArgBuilder, LinuxSeccompOperator as Operator, LinuxSyscall,
};

use super::{invalid, strings};
use crate::Error;

const EPERM: u32 = 1;
const ENOSYS: u32 = 38;

/// Allowed in every container.
const ALWAYS: &str = "
    _llseek _newselect accept accept4 access adjtimex alarm bind brk cachestat capget capset chdir
    chmod chown chown32 clock_adjtime clock_adjtime64 clock_getres clock_getres_time64 clock_gettime
    clock_gettime64 clock_nanosleep clock_nanosleep_time64 close close_range connect copy_file_range
    creat dup dup2 dup3 epoll_create epoll_create1 epoll_ctl epoll_ctl_old epoll_pwait epoll_pwait2
    epoll_wait epoll_wait_old eventfd eventfd2 execve execveat exit exit_group faccessat faccessat2
    fadvise64 fadvise64_64 fallocate fanotify_mark fchdir fchmod fchmodat fchmodat2 fchown fchown32
    fchownat fcntl fcntl64 fdatasync fgetxattr flistxattr flock fork fremovexattr fsetxattr fstat
    fstat64 fstatat64 fstatfs fstatfs64 fsync ftruncate ftruncate64 futex futex_requeue futex_time64
    futex_wait futex_waitv futex_wake futimesat get_robust_list get_thread_area getcpu getcwd
    getdents getdents64 getegid getegid32 geteuid geteuid32 getgid getgid32 getgroups getgroups32
    getitimer getpeername getpgid getpgrp getpid getppid getpriority getrandom getresgid getresgid32
    getresuid getresuid32 getrlimit getrusage getsid getsockname getsockopt gettid gettimeofday
    getuid getuid32 getxattr getxattrat inotify_add_watch inotify_init inotify_init1
    inotify_rm_watch io_cancel io_destroy io_getevents io_pgetevents io_pgetevents_time64 io_setup
    io_submit ioctl ioprio_get ioprio_set ipc kill landlock_add_rule landlock_create_ruleset
    landlock_restrict_self lchown lchown32 lgetxattr link linkat listen listmount listxattr
    listxattrat llistxattr lremovexattr lseek lsetxattr lstat lstat64 madvise map_shadow_stack
    membarrier memfd_create memfd_secret mincore mkdir mkdirat mknod mknodat mlock mlock2 mlockall
    mmap mmap2 mprotect mq_getsetattr mq_notify mq_open mq_timedreceive mq_timedreceive_time64
    mq_timedsend mq_timedsend_time64 mq_unlink mremap mseal msgctl msgget msgrcv msgsnd msync
    munlock munlockall munmap name_to_handle_at nanosleep newfstatat open openat openat2 pause
    pidfd_open pidfd_send_signal pipe pipe2 pkey_alloc pkey_free pkey_mprotect poll ppoll
    ppoll_time64 prctl pread64 preadv preadv2 prlimit64 process_mrelease process_vm_readv
    process_vm_writev pselect6 pselect6_time64 ptrace pwrite64 pwritev pwritev2 read readahead
    readlink readlinkat readv recv recvfrom recvmmsg recvmmsg_time64 recvmsg remap_file_pages
    removexattr removexattrat rename renameat renameat2 restart_syscall rmdir rseq rt_sigaction
    rt_sigpending rt_sigprocmask rt_sigqueueinfo rt_sigreturn rt_sigsuspend rt_sigtimedwait
    rt_sigtimedwait_time64 rt_tgsigqueueinfo sched_get_priority_max sched_get_priority_min
    sched_getaffinity sched_getattr sched_getparam sched_getscheduler sched_rr_get_interval
    sched_rr_get_interval_time64 sched_setaffinity sched_setattr sched_setparam sched_setscheduler
    sched_yield seccomp select semctl semget semop semtimedop semtimedop_time64 send sendfile
    sendfile64 sendmmsg sendmsg sendto set_robust_list set_thread_area set_tid_address setfsgid
    setfsgid32 setfsuid setfsuid32 setgid setgid32 setgroups setgroups32 setitimer setpgid
    setpriority setregid setregid32 setresgid setresgid32 setresuid setresuid32 setreuid setreuid32
    setrlimit setsid setsockopt setuid setuid32 setxattr setxattrat shmat shmctl shmdt shmget
    shutdown sigaltstack signalfd signalfd4 sigprocmask sigreturn socketcall socketpair splice stat
    stat64 statfs statfs64 statmount statx symlink symlinkat sync sync_file_range syncfs sysinfo tee
    tgkill time timer_create timer_delete timer_getoverrun timer_gettime timer_gettime64
    timer_settime timer_settime64 timerfd_create timerfd_gettime timerfd_gettime64 timerfd_settime
    timerfd_settime64 times tkill truncate truncate64 ugetrlimit umask uname unlink unlinkat
    uretprobe utime utimensat utimensat_time64 utimes vfork vmsplice wait4 waitid waitpid write
    writev
";

/// Allowed in every container on this architecture.
#[cfg(target_arch = "x86_64")]
const ARCH_SYSCALLS: &str = "arch_prctl modify_ldt";
#[cfg(target_arch = "aarch64")]
const ARCH_SYSCALLS: &str = "
    arm_fadvise64_64 arm_sync_file_range breakpoint cacheflush set_tls sync_file_range2
";

#[cfg(target_arch = "x86_64")]
const ARCHITECTURES: [Arch; 3] = [Arch::ScmpArchX86_64, Arch::ScmpArchX86, Arch::ScmpArchX32];
#[cfg(target_arch = "aarch64")]
const ARCHITECTURES: [Arch; 2] = [Arch::ScmpArchAarch64, Arch::ScmpArchArm];

/// Allowed to a container that has the capability.
const WITH_CAPABILITY: [(Capability, &str); 14] = [
    (Capability::Bpf, "bpf"),
    (Capability::DacReadSearch, "open_by_handle_at"),
    (Capability::Perfmon, "perf_event_open"),
    (
        Capability::SysAdmin,
        "bpf clone clone3 fanotify_init fsconfig fsmount fsopen fspick lookup_dcookie
         lsm_get_self_attr lsm_list_modules lsm_set_self_attr mount mount_setattr move_mount
         open_tree perf_event_open quotactl quotactl_fd setdomainname sethostname setns syslog
         umount umount2 unshare",
    ),
    (Capability::SysBoot, "reboot"),
    (Capability::SysChroot, "chroot"),
    (
        Capability::SysModule,
        "delete_module finit_module init_module",
    ),
    (
        Capability::SysNice,
        "get_mempolicy mbind set_mempolicy set_mempolicy_home_node",
    ),
    (Capability::SysPacct, "acct"),
    (Capability::SysPtrace, "kcmp pidfd_getfd process_madvise"),
    (Capability::SysRawio, "ioperm iopl"),
    (
        Capability::SysTime,
        "clock_settime clock_settime64 settimeofday stime",
    ),
    (Capability::SysTtyConfig, "vhangup"),
    (Capability::Syslog, "syslog"),
];

/// Allowed if the first argument compares so with the value.
const WITH_ARGUMENT: [(&str, Operator, u64); 8] = [
    // Every address family but AF_ALG (38) and AF_VSOCK (40).
    ("socket", Operator::ScmpCmpLt, 38),
    ("socket", Operator::ScmpCmpEq, 39),
    ("socket", Operator::ScmpCmpGt, 40),
    // PER_LINUX and PER_LINUX32, each also with UNAME26, and the query of the current one.
    ("personality", Operator::ScmpCmpEq, 0),
    ("personality", Operator::ScmpCmpEq, 0x8),
    ("personality", Operator::ScmpCmpEq, 0x2_0000),
    ("personality", Operator::ScmpCmpEq, 0x2_0008),
    ("personality", Operator::ScmpCmpEq, 0xffff_ffff),
];

/// The flags of clone(2) that make a namespace: NEWNS, NEWCGROUP, NEWUTS, NEWIPC, NEWUSER, NEWPID,
/// NEWNET.
const CLONE_NAMESPACES: u64 = 0x7e02_0000;

/// The filter for a container with these capabilities.
pub(crate) fn profile(capabilities: &[Capability]) -> Result<LinuxSeccomp, Error> {
    let has = |capability: Capability| capabilities.contains(&capability);
    let with_capability = WITH_CAPABILITY.iter().filter(|(needed, _)| has(*needed));
    let allowed: Vec<&str> = [ALWAYS, ARCH_SYSCALLS]
        .into_iter()
        .chain(with_capability.map(|(_, calls)| *calls))
        .flat_map(str::split_whitespace)
        .collect();
    let mut rules = vec![rule(strings(&allowed), Action::ScmpActAllow, None, None)];
    let allow_if = |call: &str, argument: LinuxSeccompArg| {
        rule(
            strings(&[call]),
            Action::ScmpActAllow,
            None,
            Some(vec![argument]),
        )
    };
    for (call, comparison, value) in WITH_ARGUMENT {
        rules.push(allow_if(call, argument(0, comparison, value, None)?));
    }
    if !has(Capability::SysAdmin) {
        // The masked flags must equal the second value.
        let no_namespace = argument(0, Operator::ScmpCmpMaskedEq, CLONE_NAMESPACES, Some(0))?;
        rules.push(allow_if("clone", no_namespace));
        // Its flags are behind a pointer that a filter cannot read. The C library falls back to
        // clone.
        rules.push(rule(
            strings(&["clone3"]),
            Action::ScmpActErrno,
            Some(ENOSYS),
            None,
        ));
    }
    Ok(filter(
        Action::ScmpActErrno,
        Some(EPERM),
        ARCHITECTURES.to_vec(),
        rules,
    ))
}

pub(super) fn filter(
    otherwise: Action,
    errno: Option<u32>,
    architectures: Vec<Arch>,
    rules: Vec<LinuxSyscall>,
) -> LinuxSeccomp {
    let mut filter = LinuxSeccomp::default();
    filter
        .set_default_action(otherwise)
        .set_default_errno_ret(errno)
        .set_architectures(Some(architectures))
        .set_syscalls(Some(rules));
    filter
}

pub(super) fn rule(
    calls: Vec<String>,
    action: Action,
    errno: Option<u32>,
    arguments: Option<Vec<LinuxSeccompArg>>,
) -> LinuxSyscall {
    let mut rule = LinuxSyscall::default();
    rule.set_names(calls)
        .set_action(action)
        .set_errno_ret(errno)
        .set_args(arguments);
    rule
}

pub(super) fn argument(
    index: usize,
    comparison: Operator,
    value: u64,
    second_value: Option<u64>,
) -> Result<LinuxSeccompArg, Error> {
    let argument = LinuxSeccompArgBuilder::default();
    let mut argument = argument.index(index).op(comparison).value(value);
    if let Some(value) = second_value {
        argument = argument.value_two(value);
    }
    argument.build().map_err(invalid)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::oci::tests::written;

    const ALLOWED: u64 = 0;
    const REFUSED: u64 = EPERM as u64;
    const MISSING: u64 = ENOSYS as u64;

    /// The error number that a call with this first argument gets, 0 for none.
    fn outcome(call: &str, argument: u64, capabilities: &[Capability]) -> u64 {
        let profile = written(&profile(capabilities).unwrap());
        let matches = |rule: &&Value| {
            let names = rule["names"].as_array().unwrap();
            let arguments = rule.get("args").and_then(Value::as_array);
            names.iter().any(|name| name == call)
                && arguments.is_none_or(|all| all.iter().all(|wanted| compares(wanted, argument)))
        };
        let rule = profile["syscalls"].as_array().unwrap().iter().find(matches);
        match rule {
            Some(rule) if rule["action"] == "SCMP_ACT_ALLOW" => ALLOWED,
            Some(rule) => rule["errnoRet"].as_u64().unwrap(),
            None => profile["defaultErrnoRet"].as_u64().unwrap(),
        }
    }

    fn compares(wanted: &Value, argument: u64) -> bool {
        let value = wanted["value"].as_u64().unwrap();
        match wanted["op"].as_str().unwrap() {
            "SCMP_CMP_LT" => argument < value,
            "SCMP_CMP_EQ" => argument == value,
            "SCMP_CMP_GT" => argument > value,
            "SCMP_CMP_MASKED_EQ" => argument & value == wanted["valueTwo"].as_u64().unwrap(),
            other => panic!("{other}"),
        }
    }

    #[test]
    fn calls_are_allowed_as_in_dockers_default_profile() {
        const ADMIN: &[Capability] = &[Capability::SysAdmin];
        for (call, argument, capabilities, expected) in [
            ("read", 0, &[][..], ALLOWED),
            ("process_vm_readv", 0, &[], ALLOWED),
            ("ptrace", 0, &[], ALLOWED),
            ("kcmp", 0, &[], REFUSED),
            ("kcmp", 0, &[Capability::SysPtrace], ALLOWED),
            ("syslog", 0, &[], REFUSED),
            ("syslog", 0, &[Capability::Syslog], ALLOWED),
            ("syslog", 0, ADMIN, ALLOWED),
            ("mount", 0, &[], REFUSED),
            ("mount", 0, ADMIN, ALLOWED),
            ("reboot", 0, ADMIN, REFUSED),
            ("chroot", 0, &[Capability::SysChroot], ALLOWED),
            ("io_uring_setup", 0, ADMIN, REFUSED),
            ("keyctl", 0, ADMIN, REFUSED),
            ("a_call_of_the_future", 0, ADMIN, REFUSED),
            // A thread; then a user namespace.
            ("clone", 0x003d_0f00, &[], ALLOWED),
            ("clone", 0x1000_0000, &[], REFUSED),
            ("clone", 0x1000_0000, ADMIN, ALLOWED),
            ("clone3", 0, &[], MISSING),
            ("clone3", 0, ADMIN, ALLOWED),
            // AF_INET, AF_ALG, AF_VSOCK.
            ("socket", 2, &[], ALLOWED),
            ("socket", 38, &[], REFUSED),
            ("socket", 40, ADMIN, REFUSED),
            // ADDR_NO_RANDOMIZE.
            ("personality", 0x0004_0000, &[], REFUSED),
            ("personality", 0xffff_ffff, &[], ALLOWED),
        ] {
            let found = outcome(call, argument, capabilities);
            assert_eq!(
                found, expected,
                "{call}({argument:#x}) with {capabilities:?}"
            );
        }
    }
}
