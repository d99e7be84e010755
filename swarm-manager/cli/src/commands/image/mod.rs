//! `image`: the images of this host.

mod archives;
mod history;
pub(super) mod messages;
mod registry;

use serde_json::json;
use swarm_api::image::{ImageDeleted, ImageSummary, ImagesPruned};
use swarm_model::image_reference::ImageReference;

use super::prune::{self, Prune};
use super::{
    Arguments, Command, Section, filter_flag, filter_pairs, handler, inspect, inspect_format, leaf,
    list_format, no_flags,
};
use crate::app::App;
use crate::client::filters;
use crate::error::{CliError, Outcome, join};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::table::{Columns, Row, render};
use crate::format::text::short_id;
use crate::format::{human, time};
pub(super) use registry::{new_name, request_pull, with_tag};

pub(super) const IMAGES: Command = leaf(
    "images",
    "List images",
    "[OPTIONS] [REPOSITORY[:TAG]]",
    Arguments::AtMost(1),
    (ls_flags, handler!(ls)),
)
.also("{} image ls, {} image list, {} images");

pub(super) const RMI: Command = leaf(
    "rmi",
    "Remove one or more images",
    "[OPTIONS] IMAGE [IMAGE...]",
    Arguments::AtLeast(1),
    (rm_flags, handler!(rm)),
)
.also("{} image rm, {} image remove, {} rmi");

const BOTH: &str = "{} image {name}, {} {name}";

/// The commands that have the same name under `image` and at the top level.
#[rustfmt::skip] // one command per line
pub(super) const SHORTCUTS: &[Command] = &[
    leaf("history", "Show the history of an image", "[OPTIONS] IMAGE", Arguments::Exactly(1), (history::flags, handler!(history::run))).also(BOTH),
    leaf("import", "Import the contents from a tarball to create a filesystem image", "[OPTIONS] file|URL|- [REPOSITORY[:TAG]]", Arguments::Between(1, 2), (archives::import_flags, handler!(archives::import))).also(BOTH),
    leaf("load", "Load an image from a tar archive or STDIN", "[OPTIONS]", Arguments::None, (archives::load_flags, handler!(archives::load))).also(BOTH),
    leaf("pull", "Download an image from a registry", "[OPTIONS] NAME[:TAG|@DIGEST]", Arguments::Exactly(1), (registry::pull_flags, handler!(registry::pull))).also(BOTH).section(Section::Common),
    leaf("push", "Upload an image to a registry", "[OPTIONS] NAME[:TAG]", Arguments::Exactly(1), (registry::push_flags, handler!(registry::push))).also(BOTH).section(Section::Common),
    leaf("save", "Save one or more images to a tar archive (streamed to STDOUT by default)", "[OPTIONS] IMAGE [IMAGE...]", Arguments::AtLeast(1), (archives::save_flags, handler!(archives::save))).also(BOTH),
    leaf("tag", "Create a tag TARGET_IMAGE that refers to SOURCE_IMAGE", "SOURCE_IMAGE[:TAG] TARGET_IMAGE[:TAG]", Arguments::Exactly(2), (no_flags, handler!(registry::tag))).also(BOTH),
];

/// The other commands of `image`, except for `build`.
#[rustfmt::skip]
pub(super) const OTHERS: &[Command] = &[
    leaf("inspect", "Display detailed information on one or more images", "[OPTIONS] IMAGE [IMAGE...]", Arguments::AtLeast(1), (|| vec![inspect_format()], handler!(run_inspect))),
    IMAGES.named("ls", &["list"]),
    leaf("prune", "Remove unused images", "[OPTIONS]", Arguments::None, (prune_flags, handler!(run_prune))),
    RMI.named("rm", &["rmi", "remove"]),
];

pub(super) const PLATFORM: Flag = flag(
    "platform",
    Kind::Text,
    "Set platform if server is multi-platform capable",
);
pub(super) const CHANGE: Flag = flag(
    "change",
    Kind::List,
    "Apply Dockerfile instruction to the created image",
)
.short('c');
pub(super) const CONTENT_TRUST: Flag = flag("disable-content-trust", Kind::Bool, "")
    .default("true")
    .refused("there is no content trust: name the image by its digest");

/// `--platform OS/ARCH[/VARIANT]` for the routes that take it as JSON.
fn platform_json(matches: &Matches) -> Result<String, CliError> {
    let text = matches.text("platform");
    let platform = match text.split('/').collect::<Vec<_>>()[..] {
        [""] => return Ok(String::new()),
        [os, architecture] => json!({"architecture": architecture, "os": os}),
        [os, architecture, variant] => {
            json!({"architecture": architecture, "os": os, "variant": variant})
        }
        _ => {
            return Err(CliError::refused(format!(
                "invalid platform {text:?}: expected os/arch[/variant]"
            )));
        }
    };
    Ok(platform.to_string())
}

const COLUMNS: Columns = Columns {
    headers: &[
        ("Containers", "CONTAINERS"),
        ("CreatedAt", "CREATED AT"),
        ("CreatedSince", "CREATED"),
        ("Digest", "DIGEST"),
        ("ID", "IMAGE ID"),
        ("Repository", "REPOSITORY"),
        ("SharedSize", "SHARED SIZE"),
        ("Size", "SIZE"),
        ("Tag", "TAG"),
        ("UniqueSize", "UNIQUE SIZE"),
    ],
    table: "table {{.Repository}}\\t{{.Tag}}\\t{{.ID}}\\t{{.CreatedSince}}\\t{{.Size}}",
    raw: "repository: {{.Repository}}\\ntag: {{.Tag}}\\nimage_id: {{.ID}}\\ncreated_at: {{.CreatedAt}}\\nvirtual_size: {{.Size}}\\n",
};
const WITH_DIGESTS: &str =
    "table {{.Repository}}\\t{{.Tag}}\\t{{.Digest}}\\t{{.ID}}\\t{{.CreatedSince}}\\t{{.Size}}";
/// The table of `system df --verbose`.
const WITH_SIZES: &str = "table {{.Repository}}\\t{{.Tag}}\\t{{.ID}}\\t{{.CreatedSince}}\\t{{.Size}}\\t{{.SharedSize}}\\t{{.UniqueSize}}\\t{{.Containers}}";

fn ls_flags() -> Vec<Flag> {
    vec![
        flag("quiet", Kind::Bool, "Only show image IDs").short('q'),
        flag(
            "all",
            Kind::Bool,
            "Show all images (default hides intermediate images)",
        )
        .short('a'),
        flag("no-trunc", Kind::Bool, "Don't truncate output"),
        flag("digests", Kind::Bool, "Show digests"),
        list_format(),
        filter_flag(),
    ]
}

async fn ls(app: &mut App, matches: &Matches) -> Outcome {
    let wanted = matches
        .args
        .first()
        .map(|name| ("reference", name.as_str()));
    let wanted = filters(filter_pairs(matches).into_iter().chain(wanted));
    let mut images: Vec<ImageSummary> = app
        .client
        .get("/images/json", &[("filters", &wanted)])
        .await?;
    images.sort_by_key(|image| std::cmp::Reverse(image.created));
    let full = matches.on("no-trunc");
    let rows: Vec<Row> = images
        .iter()
        .flat_map(|image| rows(image, full, app))
        .collect();
    let format = match matches.text("format") {
        "" | "table" if matches.on("digests") && !matches.on("quiet") => WITH_DIGESTS,
        given => given,
    };
    app.put(&render(&COLUMNS, format, matches.on("quiet"), &rows)?)
}

/// The table of images in `system df --verbose`.
pub(super) fn with_sizes(images: &[ImageSummary], app: &App) -> Result<String, CliError> {
    let first = images
        .iter()
        .flat_map(|image| rows(image, false, app).into_iter().take(1));
    render(&COLUMNS, WITH_SIZES, false, &first.collect::<Vec<_>>())
}

/// One row for each name of an image.
fn rows(image: &ImageSummary, full: bool, app: &App) -> Vec<Row> {
    let parse = |name: &String| ImageReference::as_written(name).ok();
    let digests: Vec<ImageReference> = image.repo_digests.iter().filter_map(parse).collect();
    let none = || "<none>".to_owned();
    let digest_of = |repository: &str| {
        let mut digests = digests.iter();
        let found = digests.find(|known| known.familiar_name() == repository);
        found
            .and_then(|known| known.digest())
            .map_or_else(none, str::to_owned)
    };
    let mut names: Vec<(String, String)> = image
        .repo_tags
        .iter()
        .filter_map(parse)
        .map(|name| {
            (
                name.familiar_name(),
                name.tag().unwrap_or_default().to_owned(),
            )
        })
        .collect();
    if names.is_empty() {
        let repositories = digests.iter().map(ImageReference::familiar_name);
        names = repositories
            .map(|repository| (repository, none()))
            .collect();
    }
    if names.is_empty() {
        names.push((none(), none()));
    }
    let size = |bytes: i64| match bytes {
        -1 => "N/A".to_owned(),
        bytes => human::decimal_bytes(bytes),
    };
    let whole = i64::try_from(image.size).unwrap_or(i64::MAX);
    let unique = match image.shared_size {
        -1 => -1,
        shared => whole - shared,
    };
    let created = jiff::Timestamp::from_second(image.created).unwrap_or_default();
    let age = time::nanos_since(&created.to_string(), app.now());
    let containers = match image.containers {
        -1 => "N/A".to_owned(),
        count => count.to_string(),
    };
    let id = if full { &image.id } else { short_id(&image.id) };
    let row = |(repository, tag): (String, String)| {
        let fields = [
            ("Containers", containers.clone()),
            ("CreatedAt", time::zoned(created, app.terminal.zone.clone())),
            ("CreatedSince", format!("{} ago", human::duration(age))),
            ("Digest", digest_of(&repository)),
            ("ID", id.to_owned()),
            ("Repository", repository),
            ("SharedSize", size(image.shared_size)),
            ("Size", size(whole)),
            ("Tag", tag),
            ("UniqueSize", size(unique)),
        ];
        let fields = fields.into_iter();
        fields
            .map(|(key, value)| (key.to_owned(), value.into()))
            .collect()
    };
    names.into_iter().map(row).collect()
}

fn rm_flags() -> Vec<Flag> {
    vec![
        flag("force", Kind::Bool, "Force removal of the image").short('f'),
        flag("no-prune", Kind::Bool, "Do not delete untagged parents"),
        flag("platform", Kind::Text, "").refused("an image is removed with all its platforms"),
    ]
}

async fn rm(app: &mut App, matches: &Matches) -> Outcome {
    let query = &[
        ("force", matches.one("force")),
        ("noprune", matches.one("no-prune")),
    ];
    let mut errors = Vec::new();
    for image in &matches.args {
        let path = format!("/images/{image}");
        match app
            .client
            .delete_for::<Vec<ImageDeleted>>(&path, query)
            .await
        {
            Ok(removed) => app.put(&report(&removed, ["Untagged", "Deleted"]))?,
            Err(error) if matches.on("force") && error.is_not_found() => app.warn(error)?,
            Err(error) => errors.push(error),
        }
    }
    join(errors)
}

/// One line for each name and image that was removed.
fn report(removed: &[ImageDeleted], words: [&str; 2]) -> String {
    let lines = removed.iter().map(|item| {
        if item.deleted.is_empty() {
            format!("{}: {}\n", words[0], item.untagged)
        } else {
            format!("{}: {}\n", words[1], item.deleted)
        }
    });
    lines.collect()
}

async fn run_inspect(app: &mut App, matches: &Matches) -> Outcome {
    let mut found = Vec::new();
    for image in &matches.args {
        let path = format!("/images/{image}/json");
        found.push(app.client.get_text(&path, &[]).await);
    }
    inspect::print_untyped(app, matches.text("format"), found)
}

fn prune_flags() -> Vec<Flag> {
    let all = "Remove all unused images, not just dangling ones";
    let filter = "Provide filter values (e.g. \"until=<timestamp>\")";
    prune::flags(Some(all), filter)
}

async fn run_prune(app: &mut App, matches: &Matches) -> Outcome {
    let warning = if matches.on("all") {
        "This will remove all images without at least one container associated to them."
    } else {
        "This will remove all dangling images."
    };
    prune::run(app, matches, warning, &[remove_unused]).await
}

/// Removes images that no container uses.
pub(super) fn remove_unused<'a>(app: &'a App, matches: &'a Matches) -> Prune<'a> {
    Box::pin(async move {
        let dangling = ("dangling", if matches.on("all") { "false" } else { "true" });
        let pruned: ImagesPruned =
            prune::request(app, matches, "/images/prune", Some(dangling)).await?;
        let removed = pruned.images_deleted.unwrap_or_default();
        let lines = report(&removed, ["untagged", "deleted"]);
        Ok((prune::list("Images", &lines), pruned.space_reclaimed))
    })
}
