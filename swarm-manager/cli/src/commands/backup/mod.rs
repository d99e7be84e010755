//! `backup` and `restore`. `file` has those with a file of the state. The rest is about off-site
//! backups: `list` is `backup ls`, `run` is `backup run`, and `recovery` has the steps of
//! `restore --from`.

mod file;
mod list;
mod recovery;
mod run;

use super::{Arguments, Command, handler, leaf, list_format, swarm::address_flags};
use crate::{
    app::App,
    error::{CliError, Outcome},
    flags::{Flag, Kind, Matches, flag},
};

pub(super) const BACKUP: Command = leaf(
    "backup",
    "Write an encrypted backup of the swarm's state",
    "[OPTIONS] --output FILE",
    Arguments::None,
    (file::backup_flags, handler!(file::backup)),
);

pub(super) const LS: Command = leaf(
    "backup ls",
    "List the off-site backups and the data that they leave out",
    "[OPTIONS] [VOLUME]",
    Arguments::AtMost(1),
    (|| vec![list_format()], handler!(list::ls)),
)
.alias(&["backup list"]);

pub(super) const RUN: Command = leaf(
    "backup run",
    "Save the swarm to its off-site store now",
    "[OPTIONS]",
    Arguments::None,
    (run::run_flags, handler!(run::run)),
);

pub(super) const RESTORE: Command = leaf(
    "restore",
    "Restore a swarm from a backup, with this node as its manager",
    "[OPTIONS] FILE | --from FILE | --resume | --finish",
    Arguments::AtMost(1),
    (restore_flags, handler!(restore)),
);

fn restore_flags() -> Vec<Flag> {
    let mut flags = address_flags();
    let key = "Read the backup's key from this file instead of asking for it";
    let from =
        "Restore everything from the off-site store that this file of restic's variables names";
    let resume = "After --from: fetch the volumes and start the services";
    let finish = "After a restore: turn on cron jobs, the ingress address and backups";
    let at = "With --from: take the last backup up to this time, or of this age";
    flags.extend([
        flag("at", Kind::Text, at),
        flag("finish", Kind::Bool, finish),
        flag("from", Kind::Text, from),
        flag("key-file", Kind::Text, key),
        flag("resume", Kind::Bool, resume),
    ]);
    flags
}

async fn restore(app: &mut App, matches: &Matches) -> Outcome {
    let steps = [
        !matches.args.is_empty(),
        matches.changed("from"),
        matches.on("resume"),
        matches.on("finish"),
    ];
    let addresses = [
        "advertise-addr",
        "availability",
        "data-path-addr",
        "listen-addr",
    ];
    let mut unused = addresses.into_iter().filter(|_| steps[2] || steps[3]);
    let key_file = Some("key-file").filter(|it| !steps[0] && matches.changed(it));
    let at = Some("at").filter(|name| !steps[1] && matches.changed(name));
    if let Some(name) = unused.find(|it| matches.changed(it)).or(key_file).or(at) {
        return Err(CliError::refused(format!(
            "--{name} has no effect in this step of a restore"
        )));
    }
    match steps {
        [true, false, false, false] => file::restore(app, matches).await,
        [false, true, false, false] => recovery::begin(app, matches).await,
        [false, false, true, false] => recovery::resume(app).await,
        [false, false, false, true] => recovery::finish(app).await,
        _ => Err(CliError::refused(
            "restore takes one of FILE, --from FILE, --resume and --finish",
        )),
    }
}
