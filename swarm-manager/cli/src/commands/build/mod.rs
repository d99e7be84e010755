//! `build` and `builder`, over the classic `POST /build`. The engine passes the build to BuildKit.

mod context;

use std::collections::BTreeMap;
use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::Method;
use serde_json::{Map, json};
use swarm_api::build::cache::BuildPruned;

use self::context::{Context, Source};
use super::files::of_file;
use super::image::{CONTENT_TRUST, PLATFORM, messages};
use super::prune::{self, Prune};
use super::{Arguments, Command, filter_query, handler, leaf};
use crate::app::App;
use crate::client::stream::Chunks;
use crate::credentials::Store;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::values::{container, pairs};

pub(super) const BUILD: Command = leaf(
    "build",
    "Build an image from a Dockerfile",
    "[OPTIONS] PATH | URL | -",
    Arguments::Exactly(1),
    (flags, handler!(build)),
)
.also("{} image build, {} build, {} builder build");

/// The commands of `builder`.
pub(super) const COMMANDS: &[Command] = &[
    BUILD,
    leaf(
        "prune",
        "Remove build cache",
        "",
        Arguments::None,
        (prune_flags, handler!(run_prune)),
    ),
];

/// Why flags are refused.
const BUILDX: &str = "it needs a BuildKit session: use \"buildx build\"";
const LEGACY: &str = "it is for Docker's legacy builder, and the engine builds with BuildKit";

#[rustfmt::skip]
fn flags() -> Vec<Flag> {
    let mut flags = vec![
        flag("add-host", Kind::Host, "Add a custom host-to-IP mapping (\"host:ip\")"),
        flag("build-arg", Kind::Env, "Set build-time variables"),
        flag("cache-from", Kind::Strings, "Images to consider as cache sources"),
        flag("cgroup-parent", Kind::Text, "Set the parent cgroup for the \"RUN\" instructions during build"),
        flag("compress", Kind::Bool, "Compress the build context using gzip"),
        flag("file", Kind::Text, "Name of the Dockerfile (Default is \"PATH/Dockerfile\")").short('f'),
        flag("force-rm", Kind::Bool, "Always remove intermediate containers"),
        flag("iidfile", Kind::Text, "Write the image ID to the file"),
        flag("label", Kind::Label, "Set metadata for an image"),
        flag("network", Kind::Text, "Set the networking mode for the RUN instructions during build").default("default"),
        flag("no-cache", Kind::Bool, "Do not use cache when building the image"),
        flag("pull", Kind::Bool, "Always attempt to pull a newer version of the image"),
        flag("quiet", Kind::Bool, "Suppress the build output and print image ID on success").short('q'),
        flag("shm-size", Kind::Bytes, "Size of \"/dev/shm\""),
        flag("tag", Kind::Image, "Name and optionally a tag in the \"name:tag\" format").short('t'),
        flag("target", Kind::Text, "Set the target build stage to build."),
        flag("ulimit", Kind::Ulimit, "Ulimit options").default("[]"),
        CONTENT_TRUST,
        PLATFORM,
        flag("cpu-shares", Kind::Text, "").short('c').refused(LEGACY),
        flag("memory", Kind::Text, "").short('m').refused(LEGACY),
        flag("rm", Kind::Bool, "").default("true").without_effect("BuildKit makes no intermediate containers"),
        flag("squash", Kind::Bool, "").refused(LEGACY),
        flag("check", Kind::Bool, "").refused(BUILDX),
        flag("load", Kind::Bool, "").default("true").refused(BUILDX),
        flag("output", Kind::Text, "").short('o').refused(BUILDX),
        flag("progress", Kind::Text, "").default("plain").without_effect("the progress is always plain text"),
        flag("provenance", Kind::Text, "").default("false").refused(BUILDX),
        flag("push", Kind::Bool, "").refused(BUILDX),
        flag("sbom", Kind::Text, "").default("false").refused(BUILDX),
    ];
    let legacy = ["cpu-period", "cpu-quota", "cpuset-cpus", "cpuset-mems", "isolation", "memory-swap", "security-opt"];
    let buildx = ["allow", "annotation", "attest", "build-context", "builder", "cache-to", "call", "metadata-file", "no-cache-filter", "secret", "ssh"];
    flags.extend(legacy.map(|name| flag(name, Kind::Text, "").refused(LEGACY)));
    flags.extend(buildx.map(|name| flag(name, Kind::Text, "").refused(BUILDX)));
    flags
}

async fn build(app: &mut App, matches: &Matches) -> Outcome {
    let iidfile = matches
        .given_text("iidfile")
        .filter(|path| !path.is_empty());
    if let Some(path) = iidfile
        && let Err(error) = fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(of_file(path)(error));
    }
    let context = Context::new(
        &matches.args[0],
        matches.text("file"),
        app.terminal.take_input(),
    )
    .map_err(|why| CliError::refused(format!("unable to prepare context: {why}")))?;
    let query = query(app, matches, &context).map_err(CliError::refused)?;
    let query: Vec<_> = query
        .iter()
        .map(|(name, value)| (*name, value.as_str()))
        .collect();
    let logins = registry_config(app)?;
    let headers = [("X-Registry-Config", logins.as_str())];
    let body = body(context.source, matches.on("compress"));
    let response = app
        .client
        .upload_stream(Method::POST, "/build", &query, body, &headers)
        .await?;
    let built = if matches.on("quiet") {
        // The output explains a failure.
        let mut output = Vec::new();
        let built = messages::show(response, &mut output, None).await;
        if built.is_err() {
            app.terminal.err.write_all(&output)?;
        }
        built?
    } else {
        messages::show(response, &mut app.terminal.out, app.terminal.screen).await?
    };
    let id = built.ok_or_else(|| CliError::refused("the build ended without an image"))?;
    if matches.on("quiet") {
        app.say(&id)?;
    }
    iidfile.map_or(Ok(()), |path| fs::write(path, id).map_err(of_file(path)))
}

fn body(source: Source, compress: bool) -> Chunks {
    Chunks::write(move |out| {
        if !compress || !matches!(source, Source::Files { .. }) {
            return source.write(out);
        }
        let mut gzip = GzEncoder::new(out, Compression::default());
        source.write(&mut gzip)?;
        gzip.try_finish()
    })
}

fn query(
    app: &App,
    matches: &Matches,
    context: &Context,
) -> Result<Vec<(&'static str, String)>, String> {
    let text = |name| matches.text(name).to_owned();
    let one = |name| matches.one(name).to_owned();
    let proxies = Store::of_user().proxies(app.client.host());
    let arguments = proxies.iter().chain(matches.list("build-arg"));
    let arguments: BTreeMap<&str, Option<&str>> = arguments
        .map(|it| {
            it.split_once('=')
                .map_or((&**it, None), |(name, value)| (name, Some(value)))
        })
        .collect();
    let size = matches.number("shm-size").map(|size| size.to_string());
    let mut query = vec![
        ("dockerfile", context.dockerfile.clone()),
        ("buildargs", json!(arguments).to_string()),
        (
            "cachefrom",
            json!(matches.strings("cache-from")).to_string(),
        ),
        ("cgroupparent", text("cgroup-parent")),
        ("forcerm", one("force-rm")),
        ("labels", json!(pairs(matches.list("label"))).to_string()),
        (
            "networkmode",
            matches.given_text("network").unwrap_or_default().to_owned(),
        ),
        ("nocache", one("no-cache")),
        ("platform", text("platform")),
        ("pull", one("pull")),
        ("shmsize", size.unwrap_or_default()),
        ("target", text("target")),
        (
            "ulimits",
            json!(container::ulimits(matches.list("ulimit"))?).to_string(),
        ),
    ];
    query.extend(matches.list("tag").iter().map(|tag| ("t", tag.clone())));
    let hosts = container::extra_hosts(matches.list("add-host"));
    query.extend(hosts.into_iter().map(|host| ("extrahosts", host)));
    if let Source::Remote(url) = &context.source {
        query.push(("remote", url.clone()));
    }
    Ok(query)
}

/// All logins, because only the builder knows which registries a Dockerfile names.
fn registry_config(app: &mut App) -> Result<String, CliError> {
    let store = Store::of_user();
    let mut logins = Map::new();
    for server in store.servers() {
        match store.get(&server) {
            Ok(None) => {}
            Ok(Some(found)) => {
                let mut login = json!(found);
                login["serveraddress"] = server.as_str().into();
                logins.insert(server, login);
            }
            // The build may not need this one.
            Err(why) => app.warn(format_args!("WARNING: no credentials for {server}: {why}"))?,
        }
    }
    Ok(URL_SAFE.encode(json!(logins).to_string()))
}

fn prune_flags() -> Vec<Flag> {
    let all = "Remove all unused build cache, not just dangling ones";
    let mut flags = prune::flags(Some(all), "Provide filter values (e.g. \"until=24h\")");
    let keep = "Amount of disk space to keep for cache";
    flags.push(flag("keep-storage", Kind::Bytes, keep).alias("reserved-space"));
    flags
}

async fn run_prune(app: &mut App, matches: &Matches) -> Outcome {
    let warning = if matches.on("all") {
        "This will remove all build cache."
    } else {
        "This will remove all dangling build cache."
    };
    prune::run(app, matches, warning, &[remove_cache]).await
}

/// Removes what the builder keeps for later builds.
pub(super) fn remove_cache<'a>(app: &'a App, matches: &'a Matches) -> Prune<'a> {
    Box::pin(async move {
        let keep = matches.number("keep-storage").map(|size| size.to_string());
        let (keep, filters) = (
            keep.unwrap_or_default(),
            filter_query(matches).unwrap_or_default(),
        );
        let query = [
            ("all", matches.one("all")),
            ("filters", &filters),
            ("keep-storage", &keep),
        ];
        let pruned: BuildPruned = app.client.post("/build/prune", &query, &()).await?;
        let ids = pruned.caches_deleted.unwrap_or_default().into_iter();
        let lines: String = ids.map(|id| id + "\n").collect();
        Ok((
            prune::list("build cache objects", &lines),
            pruned.space_reclaimed,
        ))
    })
}
