//! `ban`: the clients that reach no published port. Docker has no such commands.

use swarm_api::bans::{
    ADD_PATH, BanInfo, BanList, BanRequest, BansChanged, PATH, REMOVE_PATH, SKIP_NODES,
};
use swarm_model::limits::MAX_BANS;
use swarm_model::types::AddressRange;

use super::{Arguments, Command, handler, leaf, list_format};
use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::table::{Columns, Row, render};
use crate::format::{human, time};
use crate::values::block_list::{self, BlockList};
use crate::values::input::{self, MIB};

/// The largest list, with its comments.
const MAX_FILE: usize = 32 * MIB;
const USAGE: &str = "[OPTIONS] [ADDRESS[/N]...]";

pub(super) const COMMANDS: &[Command] = &[
    leaf(
        "add",
        "Drop the packets of clients at every published port",
        USAGE,
        Arguments::AtLeast(0),
        (add_flags, handler!(add)),
    ),
    leaf(
        "ls",
        "List the bans, or those that overlap the given addresses",
        USAGE,
        Arguments::AtLeast(0),
        (ls_flags, handler!(ls)),
    )
    .alias(&["list"]),
    leaf(
        "rm",
        "Remove bans",
        USAGE,
        Arguments::AtLeast(0),
        (rm_flags, handler!(rm)),
    )
    .alias(&["remove"]),
];

const COLUMNS: Columns = Columns {
    headers: &[
        ("Address", "ADDRESS"),
        ("Expires", "EXPIRES"),
        ("ID", "ADDRESS"),
        ("Scope", "SCOPE"),
        ("Until", "UNTIL"),
    ],
    table: "table {{.Address}}\\t{{.Scope}}\\t{{.Expires}}",
    raw: "address: {{.Address}}\\nscope: {{.Scope}}\\nuntil: {{.Until}}\\n",
};

const FILE: Flag = flag(
    "file",
    Kind::Text,
    "Read addresses from a file, one on each line, or from STDIN with \"-\"",
);

fn add_flags() -> Vec<Flag> {
    let help = "End the bans after this time (ns|us|ms|s|m|h|d)";
    vec![FILE, flag("for", Kind::PositiveDuration, help)]
}

fn rm_flags() -> Vec<Flag> {
    vec![FILE]
}

fn ls_flags() -> Vec<Flag> {
    let quiet = flag("quiet", Kind::Bool, "Only display addresses");
    vec![list_format(), quiet.short('q')]
}

async fn add(app: &mut App, matches: &Matches) -> Outcome {
    let duration = matches.number("for").map(i64::unsigned_abs);
    change(app, matches, ADD_PATH, duration).await
}

async fn rm(app: &mut App, matches: &Matches) -> Outcome {
    change(app, matches, REMOVE_PATH, None).await
}

/// Prints the arguments in the form in which they are stored, and the length of a file.
async fn change(app: &mut App, matches: &Matches, path: &str, duration: Option<u64>) -> Outcome {
    let named = arguments(matches)?;
    let file = matches.given_text("file").map(|name| read(app, name));
    let listed = file.transpose().map_err(CliError::refused)?;
    if named.is_empty() && listed.is_none() {
        return Err(CliError::refused("name an address, or a file with --file"));
    }
    if named.len() + listed.as_ref().map_or(0, |it| it.ranges.len()) > MAX_BANS {
        return Err(CliError::refused(format!(
            "too many addresses: the limit is {MAX_BANS}"
        )));
    }
    let request = |ranges: &[AddressRange]| BanRequest {
        addresses: ranges.iter().map(ToString::to_string).collect(),
        duration,
    };
    if !named.is_empty() {
        let changed: BansChanged = app.client.post(path, &[], &request(&named)).await?;
        named.iter().try_for_each(|range| app.say(range))?;
        warn(app, &changed.warnings)?;
    }
    let Some(BlockList { ranges, warnings }) = listed else {
        return Ok(());
    };
    let query = Vec::from_iter((path == ADD_PATH).then_some((SKIP_NODES, "true")));
    let changed: BansChanged = app.client.post(path, &query, &request(&ranges)).await?;
    app.say(format_args!(
        "{} from {}",
        ranges.len(),
        matches.text("file")
    ))?;
    warn(app, &[warnings, changed.warnings].concat())
}

fn warn(app: &mut App, warnings: &[String]) -> Outcome {
    let mut warnings = warnings.iter();
    warnings.try_for_each(|text| app.warn(format_args!("WARNING: {text}")))
}

fn arguments(matches: &Matches) -> Result<Vec<AddressRange>, CliError> {
    let ranges = matches.args.iter().map(|text| text.parse::<AddressRange>());
    let ranges: Result<_, _> = ranges.collect();
    ranges.map_err(|error| CliError::refused(error.to_string()))
}

fn read(app: &mut App, name: &str) -> Result<BlockList, String> {
    let (name, bytes) = if name == "-" {
        (
            "STDIN",
            input::limited("STDIN", &mut app.terminal.input, MAX_FILE)?,
        )
    } else {
        (name, input::bytes(name.as_ref(), MAX_FILE)?)
    };
    block_list::parse(name, &input::decode(name, &bytes)?)
}

async fn ls(app: &mut App, matches: &Matches) -> Outcome {
    let wanted = arguments(matches)?;
    let list: BanList = app.client.get(PATH, &[]).await?;
    let overlaps = |ban: AddressRange| wanted.iter().any(|it| ban.covers(*it) || it.covers(ban));
    let is_wanted = |ban: &&BanInfo| wanted.is_empty() || ban.address.parse().is_ok_and(overlaps);
    let rows = list.bans.iter().filter(is_wanted);
    let rows: Vec<Row> = rows.map(|ban| row(app, ban)).collect();
    let (format, quiet) = (matches.text("format"), matches.on("quiet"));
    app.put(&render(&COLUMNS, format, quiet, &rows)?)?;
    warn(app, &list.warnings)
}

fn row(app: &App, ban: &BanInfo) -> Row {
    let left =
        |until: &String| human::duration(time::nanos_since(until, app.now()).saturating_neg());
    let left = ban.until.as_ref().map(left);
    let expires = left.map_or_else(
        || "never".to_owned(),
        |it| format!("in {}", it.to_lowercase()),
    );
    let fields = [
        ("Address", ban.address.clone()),
        ("Expires", expires),
        ("ID", ban.address.clone()),
        ("Scope", ban.scope.clone()),
        ("Until", ban.until.clone().unwrap_or_default()),
    ];
    let fields = fields.into_iter();
    fields
        .map(|(key, value)| (key.to_owned(), value.into()))
        .collect()
}
