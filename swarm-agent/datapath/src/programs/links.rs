//! Attaches programs, replaces them without a gap, and detaches them.
//!
//! A link is pinned below `<bpffs>/links/`, outside the directory of the map layout, so that an
//! agent with another layout finds it and replaces the program behind it. Pins are named after the
//! hook: `underlay_ingress_<ifindex>`, `tunnel_ingress_<ifindex>`, `task_<ifindex>`,
//! `xdp_ingress_<ifindex>`, and the program for cgroup hooks.
//!
//! Kernels before 6.6 have no tcx links; there the program is a clsact filter with a fixed
//! priority and handle, which lives as long as its interface.

use std::fs::{self, File};
use std::io;
use std::mem;
use std::path::{Path, PathBuf};

use aya::programs::links::{FdLink, Link};
use aya::programs::tc::{self, NlOptions, SchedClassifierLink, TcAttach, TcHandle};
use aya::programs::{
    CgroupAttachMode, CgroupSockAddr, LinkOrder, ProgramError, SchedClassifier, SockOps,
    TcAttachType, Xdp, XdpMode, cgroup_sock_addr::CgroupSockAddrLink, sock_ops::SockOpsLink,
};
use nix::libc::{EEXIST, ENODEV, ENOENT, ENOLINK};
use nix::net::if_::{if_indextoname, if_nameindex};
use std::os::fd::{AsFd, BorrowedFd};

use crate::bpf::bpffs;
use crate::bpf::syscall;
use crate::error::DataPathError;

/// How programs get onto interfaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum AttachMode {
    /// tcx where the kernel has it, else clsact.
    #[default]
    Auto,
    /// tcx links (kernel 6.6).
    Tcx,
    /// Filters of the clsact qdisc.
    Clsact,
}

/// Which interface hook a program serves; all of them are ingress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hook {
    Underlay(u32),
    /// Before [`Self::Underlay`], which must be attached already.
    Tunnel(u32),
    Task(u32),
    /// In the driver, before all others.
    Driver(u32),
}

/// The pinned links of one host.
#[derive(Debug)]
pub(crate) struct Links {
    directory: PathBuf,
    tcx: bool,
}

const UNDERLAY: &str = "underlay_ingress_";
const TUNNEL: &str = "tunnel_ingress_";
const TASK: &str = "task_";
const DRIVER: &str = "xdp_ingress_";
/// Priority of our clsact filter. Only other filters with the same priority could run before it.
const CLSACT_PRIORITY: u16 = 1;
const CLSACT_HANDLE: TcHandle = TcHandle::new(0, 1);
/// Of [`Hook::Tunnel`]. Of filters with the same priority the kernel runs the latest first
/// (`cls_bpf_change`).
const CLSACT_TUNNEL: TcHandle = TcHandle::new(0, 2);

impl Hook {
    fn ifindex(self) -> u32 {
        match self {
            Self::Underlay(ifindex)
            | Self::Tunnel(ifindex)
            | Self::Task(ifindex)
            | Self::Driver(ifindex) => ifindex,
        }
    }

    fn pin(self) -> String {
        match self {
            Self::Underlay(ifindex) => format!("{UNDERLAY}{ifindex}"),
            Self::Tunnel(ifindex) => format!("{TUNNEL}{ifindex}"),
            Self::Task(ifindex) => format!("{TASK}{ifindex}"),
            Self::Driver(ifindex) => format!("{DRIVER}{ifindex}"),
        }
    }

    fn parse(pin: &str) -> Option<Self> {
        if let Some(ifindex) = pin.strip_prefix(UNDERLAY) {
            return ifindex.parse().ok().map(Self::Underlay);
        }
        if let Some(ifindex) = pin.strip_prefix(TUNNEL) {
            return ifindex.parse().ok().map(Self::Tunnel);
        }
        if let Some(ifindex) = pin.strip_prefix(DRIVER) {
            return ifindex.parse().ok().map(Self::Driver);
        }
        pin.strip_prefix(TASK)?.parse().ok().map(Self::Task)
    }

    /// Which of our clsact filters serves it.
    fn handle(self) -> TcHandle {
        match self {
            Self::Underlay(_) | Self::Task(_) | Self::Driver(_) => CLSACT_HANDLE,
            Self::Tunnel(_) => CLSACT_TUNNEL,
        }
    }
}

/// What aya's kinds of programs for cgroups have in common.
pub(crate) trait CgroupProgram {
    type Link;
    fn descriptor(&self) -> Result<BorrowedFd<'_>, ProgramError>;
    fn link(&mut self, cgroup: &File) -> Result<Self::Link, ProgramError>;
}

macro_rules! cgroup_programs {
    ($($program:ty => $link:ty),*) => {$(
        impl CgroupProgram for $program {
            type Link = $link;

            fn descriptor(&self) -> Result<BorrowedFd<'_>, ProgramError> {
                Ok(self.fd()?.as_fd())
            }

            fn link(&mut self, cgroup: &File) -> Result<$link, ProgramError> {
                // A link always shares the hook with others (BPF_F_ALLOW_MULTI is implied, and
                // refused when given: cgroup_bpf_link_attach in kernel/bpf/cgroup.c); the mode
                // "single" stands for no flags.
                let id = self.attach(cgroup, CgroupAttachMode::Single)?;
                self.take_link(id)
            }
        }
    )*};
}
cgroup_programs!(CgroupSockAddr => CgroupSockAddrLink, SockOps => SockOpsLink);

impl Links {
    /// Uses `<bpffs>/links`, which is created if needed.
    pub(crate) fn open(bpffs_directory: &Path, tcx: bool) -> Result<Self, DataPathError> {
        let directory = bpffs_directory.join("links");
        bpffs::create(&directory)?;
        Ok(Self { directory, tcx })
    }

    /// The interface hooks that have a pinned link, in the order of their names.
    pub(crate) fn hooks(&self) -> Result<Vec<Hook>, DataPathError> {
        let names = bpffs::file_names(&self.directory)?;
        Ok(names.iter().filter_map(|name| Hook::parse(name)).collect())
    }

    /// Whether anything is pinned.
    pub(crate) fn is_empty(&self) -> Result<bool, DataPathError> {
        Ok(bpffs::file_names(&self.directory)?.is_empty())
    }

    pub(crate) fn is_pinned(&self, hook: Hook) -> bool {
        self.directory.join(hook.pin()).exists()
    }

    /// Whether a hook has lost its link. A clsact filter has none, and counts as intact.
    pub(crate) fn is_detached(&self, hook: Hook) -> bool {
        self.tcx && self.is_pin_detached(&hook.pin())
    }

    /// The same for the link with this pin, such as that of a cgroup program.
    pub(crate) fn is_pin_detached(&self, name: &str) -> bool {
        match syscall::is_link_attached(&self.directory.join(name)) {
            Ok(is_attached) => !is_attached,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }

    /// Makes the directory of the pins again, if it was removed.
    pub(crate) fn restore_directory(&self) -> Result<(), DataPathError> {
        bpffs::create(&self.directory)
    }

    /// Whether an agent has attached to a task's interface before. A filter has no pin, so there the
    /// qdisc decides. This call adds it, and the caller must attach if it was missing.
    pub(crate) fn was_attached(&self, hook: Hook) -> bool {
        if self.tcx {
            return self.is_pinned(hook);
        }
        tc::qdisc_add_clsact(hook.ifindex()).is_err_and(|it| is_existing(&it))
    }

    /// Puts the program on an interface, replacing an older one in place.
    pub(crate) fn attach(
        &self,
        program: &mut SchedClassifier,
        name: &'static str,
        hook: Hook,
    ) -> Result<(), DataPathError> {
        // Callers tell an interface that has gone from other failures.
        interface_name(hook.ifindex())?;
        let failed = |source| DataPathError::Program {
            action: "attach",
            program: name,
            source,
        };
        if !self.tcx {
            return attach_clsact(program, hook).map_err(failed);
        }
        let pin = self.directory.join(hook.pin());
        let descriptor = program.fd().map_err(failed)?.as_fd();
        if replace_pinned(&pin, descriptor)? {
            return Ok(());
        }
        let first = TcAttach::Tcx {
            attach_type: TcAttachType::Ingress,
            order: LinkOrder::first(),
        };
        let id = program.attach(hook.ifindex(), first).map_err(failed)?;
        let link = program.take_link(id).map_err(failed)?;
        pin_link(link, &pin)
    }

    /// Puts the program into an interface's driver, replacing our older one in place. Fails if the
    /// driver cannot run it, or runs a foreign one.
    pub(crate) fn attach_driver(
        &self,
        program: &mut Xdp,
        name: &'static str,
        ifindex: u32,
    ) -> Result<(), DataPathError> {
        let failed = |source| DataPathError::Program {
            action: "attach",
            program: name,
            source,
        };
        let pin = self.directory.join(Hook::Driver(ifindex).pin());
        let descriptor = program.fd().map_err(failed)?.as_fd();
        if replace_pinned(&pin, descriptor)? {
            return Ok(());
        }
        let id = program.attach(ifindex, XdpMode::Driver).map_err(failed)?;
        let link = program.take_link(id).map_err(failed)?;
        pin_link(link, &pin)
    }

    /// Puts a program on the cgroup, beside those of others, replacing our older one in place.
    pub(crate) fn attach_cgroup<P: CgroupProgram>(
        &self,
        program: &mut P,
        name: &'static str,
        cgroup: &File,
    ) -> Result<(), DataPathError>
    where
        FdLink: TryFrom<P::Link, Error: std::error::Error + Send + Sync + 'static>,
    {
        let failed = |source| DataPathError::Program {
            action: "attach",
            program: name,
            source,
        };
        let pin = self.directory.join(name);
        if replace_pinned(&pin, program.descriptor().map_err(failed)?)? {
            return Ok(());
        }
        pin_link(program.link(cgroup).map_err(failed)?, &pin)
    }

    /// Takes the program off an interface; neither the program nor the interface need exist.
    pub(crate) fn detach(&self, hook: Hook) -> Result<(), DataPathError> {
        if !self.tcx && !matches!(hook, Hook::Driver(_)) {
            detach_clsact(hook);
        }
        self.unpin(&hook.pin())
    }

    /// Removes the links of interfaces that are gone.
    pub(crate) fn sweep(&self) -> Result<usize, DataPathError> {
        let mut removed = 0;
        for hook in self.hooks()? {
            if interface_name(hook.ifindex()).is_err() {
                self.unpin(&hook.pin())?;
                removed += 1;
            }
        }
        Ok(removed)
    }

    /// Takes our filters off all interfaces of this host on kernels without tcx, where they have no
    /// pin.
    pub(crate) fn detach_filters(&self) -> Result<(), DataPathError> {
        if self.tcx {
            return Ok(());
        }
        let interfaces =
            if_nameindex().map_err(|errno| link_failed("list", &self.directory, errno.into()))?;
        for interface in &interfaces {
            detach_clsact(Hook::Task(interface.index()));
            detach_clsact(Hook::Tunnel(interface.index()));
        }
        Ok(())
    }

    /// Removes every link.
    pub(crate) fn remove_all(&self) -> Result<(), DataPathError> {
        for name in bpffs::file_names(&self.directory)? {
            self.unpin(&name)?;
        }
        bpffs::remove_directory(&self.directory)
    }

    /// Detaches a link and removes its pin; a missing one is fine.
    fn unpin(&self, name: &str) -> Result<(), DataPathError> {
        let pin = self.directory.join(name);
        match syscall::detach_link(&pin) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            // Its interface is gone; or the kernel leaves it to the end of the last reference,
            // which goes with the pin.
            Err(error) => tracing::debug!(pin = %pin.display(), %error, "cannot detach the link"),
            Ok(()) => {}
        }
        fs::remove_file(&pin).map_err(|source| link_failed("unpin", &pin, source))
    }
}

/// Replaces the program behind a pinned link. `false` if there is none any more: no pin, or a
/// pin whose interface or cgroup is gone (the kernel says ENOLINK), which is removed.
fn replace_pinned(pin: &Path, program: BorrowedFd<'_>) -> Result<bool, DataPathError> {
    match syscall::replace_program(pin, program) {
        Ok(()) => Ok(true),
        Err(error) if error.raw_os_error() == Some(ENOENT) => Ok(false),
        Err(error) if error.raw_os_error() == Some(ENOLINK) => {
            fs::remove_file(pin).map_err(|source| link_failed("unpin", pin, source))?;
            Ok(false)
        }
        Err(error) => Err(link_failed("replace the program of", pin, error)),
    }
}

fn pin_link<L>(link: L, pin: &Path) -> Result<(), DataPathError>
where
    FdLink: TryFrom<L, Error: std::error::Error + Send + Sync + 'static>,
{
    let link = FdLink::try_from(link)
        .map_err(|source| link_failed("take", pin, io::Error::other(source)))?;
    // The pin keeps the link attached; our descriptor is not needed any longer.
    link.pin(pin)
        .map(drop)
        .map_err(|source| link_failed("pin", pin, io::Error::other(source)))
}

fn attach_clsact(program: &mut SchedClassifier, hook: Hook) -> Result<(), ProgramError> {
    match tc::qdisc_add_clsact(hook.ifindex()) {
        Err(error) if !is_existing(&error) => return Err(error.into()),
        Ok(()) | Err(_) => {}
    }
    let ours = clsact_link(hook).map_err(tc::TcError::IoError)?;
    let filter = TcAttach::Netlink {
        parent: TcAttachType::Ingress.into(),
        options: NlOptions {
            priority: CLSACT_PRIORITY,
            handle: hook.handle(),
            classid: None,
        },
    };

    // Replacing keeps the filter in place; it fails where there is none yet.
    let replaced = program.attach_to_link(ours);
    let id = replaced.or_else(|_| program.attach(hook.ifindex(), filter))?;
    // Dropping the link would remove the filter, which must outlive this process.
    mem::forget(program.take_link(id)?);
    Ok(())
}

/// A failure means that the filter is not there: nothing else uses this priority and handle.
fn detach_clsact(hook: Hook) {
    let Ok(link) = clsact_link(hook) else {
        return;
    };
    if let Err(error) = link.detach() {
        tracing::debug!(ifindex = hook.ifindex(), %error, "no filter to remove");
    }
}

fn clsact_link(hook: Hook) -> io::Result<SchedClassifierLink> {
    let parent = TcAttachType::Ingress.into();
    SchedClassifierLink::attached(hook.ifindex(), parent, CLSACT_PRIORITY, hook.handle(), None)
}

/// Whether the qdisc is there already.
fn is_existing(error: &tc::TcError) -> bool {
    matches!(error, tc::TcError::NetlinkError(error) if error.raw_os_error() == Some(EEXIST))
}

/// The name of an interface of the calling thread's namespace.
///
/// nix 0.32 compares if_indextoname(3)'s result with -1 instead of NULL and gives an empty name for
/// an index that does not exist; no interface has one.
pub fn interface_name(ifindex: u32) -> Result<String, DataPathError> {
    let name = if_indextoname(ifindex).ok().filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| DataPathError::NoInterface {
        ifindex,
        source: io::Error::from_raw_os_error(ENODEV),
    })?;
    Ok(name.to_string_lossy().into_owned())
}

fn link_failed(action: &'static str, path: &Path, source: io::Error) -> DataPathError {
    DataPathError::Link {
        action,
        path: path.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pins_name_their_hook() {
        for hook in [
            Hook::Underlay(7),
            Hook::Tunnel(7),
            Hook::Task(12),
            Hook::Driver(3),
        ] {
            assert_eq!(Hook::parse(&hook.pin()), Some(hook));
        }
        for other in ["connect4", "task_", "task_x", "underlay_ingress", ""] {
            assert_eq!(Hook::parse(other), None, "{other}");
        }
    }
}
