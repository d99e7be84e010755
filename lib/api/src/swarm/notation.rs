//! How a request wrote those parts of a task template that mean the same whether they are missing
//! or have their default. Docker shows them as they were sent, and tools that converge compare them.
//!
//! The notation is a list of words in the service's specification, and not in that of its tasks:
//! writing the same in another way replaces no task. The words are stored, so they never change.

use std::collections::BTreeSet;

use crate::{
    container::{
        mount::Mount,
        spec::{AppArmor, Privileges, Seccomp},
    },
    swarm::task_spec::TaskSpec,
};

const NO_RESOURCES: &str = "-resources";
const NO_LIMITS: &str = "-limits";
const NO_RESERVATIONS: &str = "-reservations";
const NO_PLACEMENT: &str = "-placement";
const NO_DNS: &str = "-dns";
const PRIVILEGES: &str = "+privileges";
const SELINUX: &str = "+selinux";
const SECCOMP: &str = "+seccomp";
const APPARMOR: &str = "+apparmor";
// The words about a mount end with its position.
const VOLUME_OPTIONS: &str = "+volume";
const DRIVER: &str = "+driver";
const DRIVER_NAME: &str = "+local";
const TMPFS_OPTIONS: &str = "+tmpfs";
const NOEXEC: &str = "+noexec";

/// The notation of a request.
pub(super) fn of(task: &TaskSpec) -> Vec<String> {
    let container = task.container_spec.as_ref();
    let resources = task.resources.as_ref();
    let privileges = container.and_then(|it| it.privileges.as_ref());
    let has = |is_set: fn(&Privileges) -> bool| privileges.is_some_and(is_set);
    let words = [
        (NO_RESOURCES, resources.is_none()),
        (NO_LIMITS, resources.is_none_or(|it| it.limits.is_none())),
        (
            NO_RESERVATIONS,
            resources.is_none_or(|it| it.reservations.is_none()),
        ),
        (NO_PLACEMENT, task.placement.is_none()),
        (NO_DNS, container.is_none_or(|it| it.dns_config.is_none())),
        (PRIVILEGES, privileges.is_some()),
        (SELINUX, has(|it| it.selinux_context.is_some())),
        (SECCOMP, has(|it| it.seccomp.is_some())),
        (APPARMOR, has(|it| it.app_armor.is_some())),
    ];
    let mut notation: Vec<_> = chosen(words).map(str::to_owned).collect();
    for (position, mount) in container.iter().flat_map(|it| &it.mounts).enumerate() {
        notation.extend(of_mount(mount).map(|word| format!("{word}{position}")));
    }
    notation
}

/// The model does not say whether the user has named the local driver.
const LOCAL: &str = swarm_model::types::VolumeDriver::LOCAL;

fn of_mount(mount: &Mount) -> impl Iterator<Item = &'static str> {
    let volume = mount.volume_options.as_ref();
    let driver = volume.and_then(|it| it.driver_config.as_ref());
    let tmpfs = mount.tmpfs_options.as_ref();
    chosen([
        (VOLUME_OPTIONS, volume.is_some()),
        (DRIVER, driver.is_some()),
        (DRIVER_NAME, driver.is_some_and(|it| it.name == LOCAL)),
        (TMPFS_OPTIONS, tmpfs.is_some()),
        (NOEXEC, tmpfs.is_some_and(|it| it.options == [["noexec"]])),
    ])
}

fn chosen<const N: usize>(words: [(&'static str, bool); N]) -> impl Iterator<Item = &'static str> {
    words.into_iter().filter(|it| it.1).map(|it| it.0)
}

/// Writes a template in a notation. With `insert_defaults`, Docker adds the outermost groups.
pub(super) fn apply(notation: &[String], task: &mut TaskSpec, insert_defaults: bool) {
    let words: BTreeSet<&str> = notation.iter().map(String::as_str).collect();
    let has = |word: &str| words.contains(word);
    if let Some(resources) = &mut task.resources {
        omit(&mut resources.limits, has(NO_LIMITS));
        omit(&mut resources.reservations, has(NO_RESERVATIONS));
    }
    omit(&mut task.resources, has(NO_RESOURCES) && !insert_defaults);
    omit(&mut task.placement, has(NO_PLACEMENT) && !insert_defaults);
    let Some(container) = &mut task.container_spec else {
        return;
    };
    omit(&mut container.dns_config, has(NO_DNS) && !insert_defaults);
    if has(PRIVILEGES) {
        apply_to_privileges(container.privileges.get_or_insert_default(), has);
    }
    for (position, mount) in container.mounts.iter_mut().enumerate() {
        apply_to_mount(mount, |word| has(&format!("{word}{position}")));
    }
}

fn omit<T: Default + PartialEq>(group: &mut Option<T>, was_missing: bool) {
    group.take_if(|group| was_missing && *group == T::default());
}

fn apply_to_privileges(privileges: &mut Privileges, has: impl Fn(&str) -> bool) {
    if has(SELINUX) {
        privileges.selinux_context.get_or_insert_default();
    }
    if has(SECCOMP) {
        privileges.seccomp.get_or_insert_with(|| Seccomp {
            mode: String::from("default"),
            ..Seccomp::default()
        });
    }
    if has(APPARMOR) {
        privileges.app_armor.get_or_insert_with(|| AppArmor {
            mode: String::from("default"),
        });
    }
}

fn apply_to_mount(mount: &mut Mount, has: impl Fn(&str) -> bool) {
    if has(VOLUME_OPTIONS) {
        let driver = &mut mount.volume_options.get_or_insert_default().driver_config;
        if has(DRIVER_NAME) {
            driver.get_or_insert_default().name = String::from(LOCAL);
        } else if has(DRIVER) {
            driver.get_or_insert_default();
        }
    }
    if has(TMPFS_OPTIONS) {
        let tmpfs = mount.tmpfs_options.get_or_insert_default();
        if has(NOEXEC) {
            tmpfs.options = vec![vec![String::from("noexec")]];
        }
    }
}
