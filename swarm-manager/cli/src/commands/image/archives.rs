//! `save`, `load` and `import`: images as tar archives.

use hyper::Method;

use super::registry::new_name;
use super::{CHANGE, PLATFORM, messages, platform_json};
use crate::app::App;
use crate::client::Query;
use crate::client::stream::Chunks;
use crate::commands::files::{self, STANDARD};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

pub(super) fn save_flags() -> Vec<Flag> {
    let platform = "Save only the given platform variant. Formatted as \"os[/arch[/variant]]\" (e.g., \"linux/amd64\")";
    vec![files::OUTPUT, flag("platform", Kind::Text, platform)]
}

pub(super) async fn save(app: &mut App, matches: &Matches) -> Outcome {
    let platform = platform_json(matches)?;
    let names = matches.args.iter().map(|name| ("names", name.as_str()));
    let query: Vec<_> = names.chain([("platform", platform.as_str())]).collect();
    files::download(app, matches, "/images/get", &query).await
}

#[rustfmt::skip]
pub(super) fn load_flags() -> Vec<Flag> {
    vec![
        flag("input", Kind::Text, "Read from tar archive file, instead of STDIN").short('i'),
        flag("platform", Kind::Text, "Load only the given platform variant. Formatted as \"os[/arch[/variant]]\" (e.g., \"linux/amd64\")"),
        flag("quiet", Kind::Bool, "Suppress the load output").short('q'),
    ]
}

pub(super) async fn load(app: &mut App, matches: &Matches) -> Outcome {
    let input = match matches.text("input") {
        "" if app.terminal.interactive => {
            let text = "requested load from stdin, but stdin is empty";
            return Err(CliError::refused(text));
        }
        "" => STANDARD,
        file => file,
    };
    let quiet = matches.on("quiet") || app.terminal.screen.is_none();
    let platform = platform_json(matches)?;
    let query = [
        ("quiet", if quiet { "1" } else { "0" }),
        ("platform", &platform),
    ];
    let archive = Chunks::read(files::open(app, input)?);
    upload(app, "/images/load", &query, archive).await
}

pub(super) fn import_flags() -> Vec<Flag> {
    let message = "Set commit message for imported image";
    vec![
        CHANGE,
        flag("message", Kind::Text, message).short('m'),
        PLATFORM,
    ]
}

pub(super) async fn import(app: &mut App, matches: &Matches) -> Outcome {
    let source = matches.args[0].as_str();
    let name = matches.args.get(1).map_or("", String::as_str);
    // Before the upload.
    new_name(name)?;
    let (source, archive) = if source.starts_with("http://") || source.starts_with("https://") {
        (source, Chunks::read(std::io::empty()))
    } else {
        (STANDARD, Chunks::read(files::open(app, source)?))
    };
    let mut query = vec![
        ("fromSrc", source),
        ("repo", name),
        ("message", matches.text("message")),
        ("platform", matches.text("platform")),
    ];
    query.extend(
        matches
            .list("change")
            .iter()
            .map(|change| ("changes", &**change)),
    );
    upload(app, "/images/create", &query, archive).await
}

async fn upload(app: &mut App, path: &str, query: Query<'_>, archive: Chunks) -> Outcome {
    let response = app
        .client
        .upload_stream(Method::POST, path, query, archive, &[])
        .await?;
    let shown = messages::show(response, &mut app.terminal.out, app.terminal.screen);
    shown.await.map(drop)
}
