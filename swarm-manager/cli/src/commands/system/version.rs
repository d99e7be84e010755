//! `version`: this client and the server's components.

use serde_json::{Value, json};
use swarm_api::system::info::{Component, VersionInfo};
use swarm_api::version::{ApiVersion, CURRENT};

use crate::app::App;
use crate::client::decode;
use crate::commands::{Arguments, Command, Matches, handler, inspect_format, leaf};
use crate::error::{CliError, Outcome};
use crate::format::append;
use crate::format::table::align;
use crate::format::template::{Mode, Template};
use crate::format::time::ansic;

pub(crate) const VERSION: Command = leaf(
    "version",
    "Show the version information",
    "[OPTIONS]",
    Arguments::None,
    (|| vec![inspect_format()], handler!(run)),
);

async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let template = match matches.text("format") {
        "" => None,
        "json" => Some(Template::parse("{{json .}}")?),
        source => Some(Template::parse(source).map_err(CliError::TemplateSyntax)?),
    };
    let response = app.client.get_text("/version", &[]).await;
    let negotiated = app.client.version().await.unwrap_or(CURRENT);
    // The client's part is shown also when the server does not respond.
    let (server, failure) = match response {
        Ok(text) => (Some(text), None),
        Err(error) => (None, Some(error)),
    };
    let shown = if let Some(template) = template {
        let server = server.map(|text| decode::<Value>("GET /version", &text));
        let server = server.transpose()?;
        let data = json!({"Client": client(negotiated), "Server": server});
        template.execute(&data, Mode::Rows)? + "\n"
    } else {
        let server = server.map(|text| decode("GET /version", &text));
        show(negotiated, server.transpose()?.as_ref())?
    };
    app.put(&shown)?;
    failure.map_or(Ok(()), Err)
}

/// Go's name of this machine's CPU.
fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

fn client(negotiated: ApiVersion) -> Value {
    json!({
        "Version": env!("CARGO_PKG_VERSION"),
        "ApiVersion": negotiated.to_string(),
        "DefaultAPIVersion": CURRENT.to_string(),
        "Os": std::env::consts::OS,
        "Arch": architecture(),
    })
}

fn show(negotiated: ApiVersion, server: Option<&VersionInfo>) -> Result<String, CliError> {
    let lower = if negotiated == CURRENT {
        String::new()
    } else {
        format!(" (downgraded from {CURRENT})")
    };
    let mut out = format!(
        "Client:\n Version:\t{}\n API version:\t{negotiated}{lower}\n OS/Arch:\t{}/{}\n",
        env!("CARGO_PKG_VERSION"),
        std::env::consts::OS,
        architecture(),
    );
    if let Some(server) = server {
        let platform = &server.platform.name;
        let gap = if platform.is_empty() { "" } else { " " };
        append(&mut out, format_args!("\nServer:{gap}{platform}\n"));
        for component in &server.components {
            write_component(&mut out, component);
        }
    }
    align(&out, 20, 1)
}

fn write_component(out: &mut String, component: &Component) {
    append(
        out,
        format_args!(" {}:\n  Version:\t{}\n", component.name, component.version),
    );
    let mut line = |label: &str, value: &str| append(out, format_args!("  {label}:\t{value}\n"));
    if component.name != "Engine" {
        for (key, value) in &component.details {
            line(key, value);
        }
        return;
    }
    let detail = |field: &str| component.details.get(field).map_or("", String::as_str);
    let (api, oldest) = (detail("ApiVersion"), detail("MinAPIVersion"));
    line("API version", &format!("{api} (minimum version {oldest})"));
    // An engine that is not written in Go leaves some of these empty.
    for (label, value) in [
        ("Go version", detail("GoVersion").to_owned()),
        ("Git commit", detail("GitCommit").to_owned()),
        ("Built", ansic(detail("BuildTime"))),
        ("OS/Arch", format!("{}/{}", detail("Os"), detail("Arch"))),
        ("Experimental", detail("Experimental").to_owned()),
    ] {
        if !value.is_empty() {
            line(label, &value);
        }
    }
}
