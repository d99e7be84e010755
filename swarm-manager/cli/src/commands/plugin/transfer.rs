//! `plugin create`, `push`, `install` and `upgrade`.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::body::Incoming;
use hyper::{Method, Response};
use swarm_api::dockerignore::Ignore;
use swarm_api::plugin::{Plugin, PluginPrivilege};
use swarm_model::image_reference::ImageReference;

use crate::app::App;
use crate::archive::{Owners, Packer};
use crate::client::stream::Chunks;
use crate::commands::image::{CONTENT_TRUST, messages, with_tag};
use crate::commands::prune::confirm;
use crate::commands::service::registry::{credentials, headers};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

/// What the engine needs of a plugin's directory.
const PARTS: [&str; 2] = ["config.json", "rootfs"];

const GRANT: Flag = flag(
    "grant-all-permissions",
    Kind::Bool,
    "Grant all permissions necessary to run the plugin",
);

pub(super) fn create_flags() -> Vec<Flag> {
    let help = "Compress the context using gzip";
    vec![flag("compress", Kind::Bool, help)]
}

pub(super) async fn create(app: &mut App, matches: &Matches) -> Outcome {
    let (name, directory) = (&matches.args[0], PathBuf::from(&matches.args[1]));
    with_tag(name)?;
    for path in PARTS.map(|part| directory.join(part)) {
        fs::metadata(&path).map_err(|source| CliError::Input {
            path: path.display().to_string(),
            source,
        })?;
    }
    let compress = matches.on("compress");
    let body = Chunks::write(move |out| {
        if !compress {
            return pack(&directory, out);
        }
        let mut gzip = GzEncoder::new(out, Compression::default());
        pack(&directory, &mut gzip)?;
        gzip.try_finish()
    });
    let query = [("name", name.as_str())];
    app.client
        .upload_stream(Method::POST, "/plugins/create", &query, body, &[])
        .await?;
    app.say(name)
}

fn pack(directory: &Path, out: &mut dyn Write) -> io::Result<()> {
    let mut packer = Packer::new(out, Owners::Kept);
    for part in PARTS {
        packer.add_tree(&directory.join(part), Path::new(part), &Ignore::default())?;
    }
    packer.finish().map(drop)
}

pub(super) fn push_flags() -> Vec<Flag> {
    vec![CONTENT_TRUST]
}

pub(super) async fn push(app: &mut App, matches: &Matches) -> Outcome {
    let name = with_tag(&matches.args[0])?.familiar();
    let (path, auth) = (format!("/plugins/{name}/push"), credentials(&name)?);
    let headers = headers(Some(&auth));
    let response = app.client.post_stream(&path, &[], &headers).await?;
    show(app, response).await
}

pub(super) fn install_flags() -> Vec<Flag> {
    vec![
        flag("alias", Kind::Text, "Local name for plugin"),
        flag("disable", Kind::Bool, "Do not enable the plugin on install"),
        CONTENT_TRUST,
        GRANT,
    ]
}

pub(super) async fn install(app: &mut App, matches: &Matches) -> Outcome {
    let remote = with_tag(&matches.args[0])?;
    let name = match matches.text("alias") {
        "" => with_tag(&remote.clone().with_digest(None).to_string())?,
        alias => with_tag(alias)?,
    };
    let name = name.familiar();
    pull(app, matches, &remote, "/plugins/pull", &name).await?;
    let path = format!("/plugins/{name}");
    if let Err(error) = configure(app, matches, &path).await {
        // As with Docker's client, an installation that fails leaves no plugin.
        if let Err(left) = app.client.delete(&path, &[]).await {
            app.warn(left)?;
        }
        return Err(error);
    }
    app.say(format!("Installed plugin {}", matches.args[0]))
}

async fn configure(app: &App, matches: &Matches, path: &str) -> Outcome {
    let (client, settings) = (&app.client, &matches.args[1..]);
    if !settings.is_empty() {
        client.send(&format!("{path}/set"), &[], &settings).await?;
    }
    if matches.on("disable") {
        return Ok(());
    }
    let path = format!("{path}/enable");
    client.send(&path, &[("timeout", "0")], &()).await
}

pub(super) fn upgrade_flags() -> Vec<Flag> {
    let skip = "Do not check if specified remote plugin matches existing plugin image";
    let skip = flag("skip-remote-check", Kind::Bool, skip);
    vec![CONTENT_TRUST, GRANT, skip]
}

pub(super) async fn upgrade(app: &mut App, matches: &Matches) -> Outcome {
    let path = format!("/plugins/{}/json", matches.args[0]);
    let plugin: Plugin = app.client.get(&path, &[]).await?;
    if plugin.enabled {
        let text = "the plugin must be disabled before upgrading";
        return Err(CliError::refused(text));
    }
    let (name, old) = (&plugin.name, with_tag(&plugin.plugin_reference)?);
    let remote = with_tag(matches.args.get(1).unwrap_or(&plugin.plugin_reference))?;
    let (from, to) = (old.familiar(), remote.familiar());
    app.say(format!("Upgrading plugin {name} from {from} to {to}"))?;
    let question = "Plugin images do not match, are you sure? [y/N] ";
    if remote != old && !matches.on("skip-remote-check") && !confirm(app, question)? {
        return Err(CliError::refused("plugin upgrade has been cancelled"));
    }
    let path = format!("/plugins/{name}/upgrade");
    pull(app, matches, &remote, &path, "").await?;
    app.say(format!("Upgraded plugin {name} to {to}"))
}

/// Has the user grant the plugin's privileges, and pulls it.
async fn pull(
    app: &mut App,
    matches: &Matches,
    remote: &ImageReference,
    path: &str,
    name: &str,
) -> Outcome {
    let remote = remote.familiar();
    let auth = credentials(&remote);
    if let Err(error) = &auth {
        // A public plugin needs none.
        app.warn(error)?;
    }
    let (query, headers) = (
        [("remote", remote.as_str()), ("name", name)],
        headers(auth.as_deref().ok()),
    );
    let needed: Option<Vec<PluginPrivilege>> = app
        .client
        .get_with("/plugins/privileges", &query[..1], &headers)
        .await?;
    let needed = needed.unwrap_or_default();
    if !needed.is_empty() && !matches.on("grant-all-permissions") {
        ask(app, &remote, &needed)?;
    }
    let pulling = app.client.post_stream_with(path, &query, &needed, &headers);
    let response = pulling.await?;
    show(app, response).await
}

fn ask(app: &mut App, remote: &str, needed: &[PluginPrivilege]) -> Outcome {
    let title = format!("Plugin {remote:?} is requesting the following privileges:");
    app.say(title)?;
    for PluginPrivilege { name, value, .. } in needed {
        // The plugin's author has written the values, which must not move the cursor.
        let value = value.join(" ");
        app.say(format!(" - {name}: [{}]", value.escape_debug()))?;
    }
    if confirm(app, "Do you grant the above permissions? [y/N] ")? {
        return Ok(());
    }
    let text = format!("Permission denied while installing plugin {remote}");
    Err(CliError::refused(text))
}

async fn show(app: &mut App, response: Response<Incoming>) -> Outcome {
    let shown = messages::show(response, &mut app.terminal.out, app.terminal.screen);
    shown.await.map(drop)
}
