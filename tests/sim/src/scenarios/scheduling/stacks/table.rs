//! The stacks that most people have, as their files describe them.

/// How a service runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Replicas(u64),
    /// No replica, until the operator scales it up.
    Idle,
    /// One replica that exits, and is not restarted.
    OneShot,
    Job,
    /// A job that has not run when the others are created.
    Cron,
}

/// A setting beside mode and mounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setting {
    StartFirst,
    OnePerNode,
    /// A constraint for the host of this number.
    Host(usize),
    /// Starts when this job has completed.
    After(&'static str),
    /// Has the image and command of this service.
    Like(&'static str),
}

/// A service of a stack.
#[derive(Debug)]
pub(crate) struct Member {
    pub(super) name: &'static str,
    pub(crate) mode: Mode,
    /// Volumes, with `:ro` as in a stack file.
    pub(super) mounts: &'static [&'static str],
    pub(super) setting: Option<Setting>,
}

#[derive(Debug)]
pub(crate) struct Stack {
    pub(crate) name: &'static str,
    pub(crate) members: &'static [Member],
    /// Whether one service may lack a volume of the others. Under `move` it waits then.
    pub(super) may_be_apart: bool,
}

const fn service(name: &'static str, mode: Mode, mounts: &'static [&'static str]) -> Member {
    Member {
        name,
        mode,
        mounts,
        setting: None,
    }
}

impl Member {
    const fn with(self, setting: Setting) -> Self {
        Self {
            setting: Some(setting),
            ..self
        }
    }

    /// The replicas beyond the first that write to the same volume name.
    pub(super) fn further_writers(&self) -> u64 {
        let is_shared = |mount: &&str| !mount.ends_with(":ro") && *mount != PER_SLOT;
        match self.mode {
            Mode::Replicas(count) if self.mounts.iter().any(is_shared) => count - 1,
            Mode::Replicas(_) | Mode::Idle | Mode::OneShot | Mode::Job | Mode::Cron => 0,
        }
    }
}

impl Stack {
    /// Whether each task has one volume, and no constraint that could keep it from a new home.
    pub(crate) fn has_simple_mounts(&self) -> bool {
        let is_free = |it: &Member| !matches!(it.setting, Some(Setting::Host(_)));
        (self.members.iter()).all(|it| it.mounts.len() == 1 && is_free(it))
    }

    /// Whether all tasks that name a volume get the same copy, in any order of creation.
    pub(crate) fn has_single_copies(&self) -> bool {
        !self.may_be_apart && self.members.iter().all(|it| it.further_writers() == 0)
    }
}

const fn together(name: &'static str, members: &'static [Member]) -> Stack {
    Stack {
        name,
        members,
        may_be_apart: false,
    }
}

const fn apart(name: &'static str, members: &'static [Member]) -> Stack {
    Stack {
        may_be_apart: true,
        ..together(name, members)
    }
}

/// The expanded names of all volumes.
pub(crate) const VOLUMES: [&str; 6] = ["files", "rows", "logs", "part-1", "part-2", "part-3"];
const PER_SLOT: &str = "part-{{.Task.Slot}}";
const ONE: Mode = Mode::Replicas(1);
const APP: Member = service("app", ONE, &["files"]);
const DB: Member = service("db", ONE, &["rows"]);
const NGINX: Member = service("nginx", ONE, &["files"]);
const MIGRATE: Member = service("migrate", Mode::Job, &["files"]);

#[rustfmt::skip]
pub(crate) const STACKS: [Stack; 20] = [
    together("a lone database", &[DB]),
    together("an application and two workers", &[APP, service("worker", Mode::Replicas(2), &["files"])]),
    together("an application, a worker and a scheduler", &[APP, service("worker", ONE, &["files"]), service("beat", ONE, &["files"])]),
    together("an idle backup service", &[DB, service("backup", Mode::Idle, &["rows"])]),
    together("a one-shot chown", &[DB, service("chown", Mode::OneShot, &["rows"])]),
    together("a sidecar that may write", &[DB, service("sidecar", ONE, &["rows"])]),
    together("a read-only sidecar", &[DB, service("exporter", ONE, &["rows:ro"])]),
    together("a migration job", &[APP, MIGRATE]),
    together("a migration before the application", &[APP.with(Setting::After("migrate")), MIGRATE]),
    together("a log volume with start-first", &[service("web", ONE, &["logs"]).with(Setting::StartFirst)]),
    together("nginx and PHP-FPM", &[NGINX, APP]),
    together("WordPress", &[NGINX, APP, DB]),
    together("a proxy with its own logs", &[service("nginx", ONE, &["logs", "files:ro"]), APP]),
    together("a nightly backup", &[DB, service("backup", Mode::Cron, &["rows", "files"])]),
    together("a cluster with a volume for each slot", &[service("etcd", Mode::Replicas(3), &[PER_SLOT])]),
    together("a cluster with one volume name", &[service("etcd", Mode::Replicas(3), &["rows"]).with(Setting::OnePerNode)]),
    together("a pair on one node", &[NGINX.with(Setting::Host(1)), APP.with(Setting::Host(1))]),
    apart("a pair on two nodes", &[NGINX.with(Setting::Host(1)), APP.with(Setting::Host(2))]),
    apart("a renamed database", &[DB, service("postgres", ONE, &["rows"]).with(Setting::Like("db"))]),
    apart("a backup of two services", &[APP, DB, service("backup", ONE, &["files:ro", "rows:ro"])]),
];
