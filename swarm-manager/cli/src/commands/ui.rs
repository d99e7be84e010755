//! `ui`: turns the web page on, and prints a link that logs a browser in. Docker has no such command.

use std::net::SocketAddr;

use swarm_api::swarm::extensions::page::{
    DEFAULT_LISTEN, LINKS_PATH, PATH, PageLink, PageLinkRequest,
};

use super::{Arguments, Command, handler, leaf};
use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

pub(super) const UI: Command = leaf(
    "ui",
    "Turn the web page on, and print a one-time link to it",
    "[OPTIONS]",
    Arguments::Exactly(0),
    (flags, handler!(run)),
);

fn flags() -> Vec<Flag> {
    let text = |name, help| flag(name, Kind::Text, help);
    vec![
        text(
            "address",
            "HOST[:PORT] that the browser connects to (default: where the page is served)",
        ),
        text(
            "listen",
            "IP:PORT to serve the page on, with TLS unless it is loopback",
        )
        .default(DEFAULT_LISTEN),
        text(
            "name",
            "Name of the session in the audit log (default: yours)",
        ),
        flag("off", Kind::Bool, "Turn the page off, and end all sessions"),
        flag(
            "persist",
            Kind::Bool,
            "Keep the page on, with its address and sessions, when the agent restarts",
        ),
        text(
            "role",
            "What the session may do (\"view\", \"release\", \"admin\")",
        )
        .default("view"),
        flag(
            "service",
            Kind::Strings,
            "Services that the role \"release\" may change",
        ),
        flag(
            "tls-cert",
            Kind::PemFile,
            "Certificate chain for TLS (default: a self-signed certificate)",
        ),
        flag("tls-key", Kind::PemFile, "Private key of that certificate"),
        text("user", "Give the session the name and role of this user"),
    ]
}

async fn run(app: &mut App, matches: &Matches) -> Outcome {
    if matches.on("off") {
        if let Some(other) = matches.given().find(|name| *name != "off") {
            return Err(CliError::refused(format!(
                "conflicting options: cannot specify both --off and --{other}"
            )));
        }
        return app.client.delete(PATH, &[]).await;
    }
    // The agent has the defaults: that of --listen holds only while the page is off.
    let given = |name| matches.given_text(name).unwrap_or_default().to_owned();
    let services = matches.strings("service").into_iter();
    let request = PageLinkRequest {
        user: given("user"),
        name: given("name"),
        role: given("role"),
        services: services.map(str::to_owned).collect(),
        listen: given("listen"),
        address: given("address"),
        certificate: given("tls-cert"),
        key: given("tls-key"),
        persist: matches.on("persist"),
    };
    let link: PageLink = app.client.post(LINKS_PATH, &[], &request).await?;
    app.say(&link.link)?;
    app.warn(explanation(&link))
}

fn explanation(link: &PageLink) -> String {
    let PageLink { name, role, .. } = link;
    let mut lines = vec![format!(
        "The link works once, within 5 minutes. It logs in as {name}, with the role {role}."
    )];
    let listen = link.listen.parse::<SocketAddr>().ok();
    if let Some(listen) = listen.filter(|it| it.ip().is_loopback()) {
        let port = listen.port();
        lines.push(format!(
            "From another machine, first run: ssh -L {port}:{listen} MANAGER"
        ));
    }
    if !link.fingerprint.is_empty() {
        lines.push(format!(
            "The browser will warn of a self-signed certificate. Its SHA-256 fingerprint must be {}.",
            link.fingerprint
        ));
    }
    lines.join("\n")
}
