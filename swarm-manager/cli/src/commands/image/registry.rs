//! `pull`, `push` and `tag`: images under the names that registries know.

use std::io;

use hyper::Response;
use hyper::body::Incoming;
use swarm_model::image_reference::ImageReference;

use super::{CONTENT_TRUST, PLATFORM, messages, platform_json};
use crate::app::App;
use crate::commands::service::registry::{credentials, headers};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

const QUIET: Flag = flag("quiet", Kind::Bool, "Suppress verbose output").short('q');

/// A reference, with a tag only if it is written.
fn reference(text: &str) -> Result<ImageReference, CliError> {
    ImageReference::as_written(text).map_err(|error| CliError::refused(error.to_string()))
}

/// A reference, with `latest` if it has neither tag nor digest.
pub(in crate::commands) fn with_tag(text: &str) -> Result<ImageReference, CliError> {
    ImageReference::parse(text).map_err(|error| CliError::refused(error.to_string()))
}

/// The repository and the tag of a new name for an image; both empty without a name.
pub(in crate::commands) fn new_name(text: &str) -> Result<(String, String), CliError> {
    if text.is_empty() {
        return Ok(Default::default());
    }
    let name = reference(text)?;
    if name.digest().is_some() {
        let text = "refusing to create a tag with a digest reference";
        return Err(CliError::refused(text));
    }
    Ok((
        name.familiar_name(),
        name.tag().unwrap_or("latest").to_owned(),
    ))
}

pub(super) fn pull_flags() -> Vec<Flag> {
    let all = "Download all tagged images in the repository";
    let all = flag("all-tags", Kind::Bool, all).short('a');
    vec![all, CONTENT_TRUST, PLATFORM, QUIET]
}

pub(super) async fn pull(app: &mut App, matches: &Matches) -> Outcome {
    let image = argument(app, matches)?;
    let response = request_pull(app, &image, matches.text("platform")).await?;
    show(app, matches, response).await?;
    app.say(image)
}

/// Begins a pull, whose progress is the response.
pub(in crate::commands) async fn request_pull(
    app: &mut App,
    image: &ImageReference,
    platform: &str,
) -> Result<Response<Incoming>, CliError> {
    let auth = credentials(&image.to_string());
    if let Err(error) = &auth {
        // A public image needs none.
        app.warn(error)?;
    }
    let name = image.familiar_name();
    let version = image.digest().or_else(|| image.tag()).unwrap_or_default();
    let query = [
        ("fromImage", &*name),
        ("tag", version),
        ("platform", platform),
    ];
    let headers = headers(auth.as_deref().ok());
    app.client
        .post_stream("/images/create", &query, &headers)
        .await
}

pub(super) fn push_flags() -> Vec<Flag> {
    let all = "Push all tags of an image to the repository";
    let platform = "Push a platform-specific manifest as a single-platform image to the registry.
Image index won't be pushed, meaning that other manifests, including attestations won't be preserved.
'os[/arch[/variant]]': Explicit platform (eg. linux/amd64)";
    vec![
        flag("all-tags", Kind::Bool, all).short('a'),
        CONTENT_TRUST,
        flag("platform", Kind::Text, platform),
        QUIET,
    ]
}

pub(super) async fn push(app: &mut App, matches: &Matches) -> Outcome {
    let image = argument(app, matches)?;
    if image.digest().is_some() {
        return Err(CliError::refused("cannot push a digest reference"));
    }
    let auth = credentials(&matches.args[0])?;
    let path = format!("/images/{}/push", image.familiar_name());
    let platform = platform_json(matches)?;
    let query = [
        ("tag", image.tag().unwrap_or_default()),
        ("platform", &platform),
    ];
    let response = app
        .client
        .post_stream(&path, &query, &headers(Some(&auth)))
        .await?;
    show(app, matches, response).await?;
    if matches.on("quiet") {
        app.say(image)?;
    }
    Ok(())
}

/// The argument. It gets the default tag, with a note, unless all tags are meant.
fn argument(app: &mut App, matches: &Matches) -> Result<ImageReference, CliError> {
    let (given, image) = (reference(&matches.args[0])?, with_tag(&matches.args[0])?);
    match (matches.on("all-tags"), given == image) {
        (true, true) => return Err(CliError::refused("tag can't be used with --all-tags/-a")),
        (true, false) => return Ok(given),
        (false, false) if !matches.on("quiet") => app.say("Using default tag: latest")?,
        (false, _) => {}
    }
    Ok(image)
}

async fn show(app: &mut App, matches: &Matches, response: Response<Incoming>) -> Outcome {
    let shown = if matches.on("quiet") {
        messages::show(response, &mut io::sink(), None).await
    } else {
        messages::show(response, &mut app.terminal.out, app.terminal.screen).await
    };
    shown.map(drop)
}

pub(super) async fn tag(app: &mut App, matches: &Matches) -> Outcome {
    let (source, target) = (&matches.args[0], &matches.args[1]);
    for name in [source, target] {
        // An identifier in full is no valid name.
        let is_id = name == source && name.len() == 64;
        if let Some(error) = reference(name).err().filter(|_| !is_id) {
            return Err(CliError::refused(format!(
                "Error parsing reference: {name:?} is not a valid repository/tag: {error}"
            )));
        }
    }
    let (repository, tag) = new_name(target)?;
    let query = [("repo", &*repository), ("tag", &tag)];
    app.client
        .send(&format!("/images/{source}/tag"), &query, &())
        .await
}
