//! `swarm ca`: showing and rotating the root certificate.

use std::time::Duration;

use swarm_api::swarm::cluster::Swarm;
use tokio::signal::unix::{SignalKind, signal};

use super::{ca_flags, fetch, merge_ca, token};
use crate::BINARY;
use crate::app::App;
use crate::commands::wait::{PROGRESS_DEADLINE, deadline, draw, now};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::progress::{Line, Screen, Verdict, rotation, stall::Stall};

const POLL: Duration = Duration::from_millis(200);

pub(super) fn flags() -> Vec<Flag> {
    let mut flags = ca_flags();
    flags.extend([
        flag(
            "rotate",
            Kind::Bool,
            "Rotate the swarm CA - if no certificate or key are provided, new ones will be generated",
        ),
        flag(
            "ca-cert",
            Kind::PemFile,
            "Path to the PEM-formatted root CA certificate to use for the new cluster",
        ),
        flag(
            "ca-key",
            Kind::PemFile,
            "Path to the PEM-formatted root CA key to use for the new cluster",
        ),
        flag(
            "detach",
            Kind::Bool,
            "Exit immediately instead of waiting for the root rotation to converge",
        )
        .short('d'),
        PROGRESS_DEADLINE,
        flag("quiet", Kind::Bool, "Suppress progress output").short('q'),
    ]);
    flags
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let mut swarm = fetch(app).await?;
    if !matches.on("rotate") {
        for name in ["ca-cert", "ca-key", "cert-expiry", "progress-deadline"] {
            if matches.changed(name) {
                return Err(CliError::refused(format!(
                    "`--{name}` flag requires the `--rotate` flag to update the CA"
                )));
            }
        }
        return print_root(app, &swarm);
    }
    check_rotation(matches)?;
    rotate(&mut swarm, matches);
    token::update(app, &swarm, [false; 3]).await?;
    if matches.on("detach") {
        return Ok(());
    }
    let quiet = matches.on("quiet");
    wait(app, quiet, deadline(matches)).await?;
    if quiet {
        return Ok(());
    }
    let swarm: Swarm = app.client.get("/swarm", &[]).await?;
    print_root(app, &swarm)
}

fn check_rotation(matches: &Matches) -> Result<(), CliError> {
    if matches.changed("ca-cert") && !matches.changed("ca-key") {
        return Err(CliError::refused(
            "the --ca-cert flag requires that a --ca-key flag be provided as well",
        ));
    }
    Ok(())
}

/// Asks for the root certificate that was given, or else for a new one.
fn rotate(swarm: &mut Swarm, matches: &Matches) {
    let (cert, key) = (matches.text("ca-cert"), matches.text("ca-key"));
    let config = &mut swarm.info.spec.ca_config;
    merge_ca(config, matches);
    cert.clone_into(&mut config.signing_ca_cert);
    key.clone_into(&mut config.signing_ca_key);
    if cert.is_empty() && key.is_empty() {
        config.force_rotate += 1;
    }
}

/// Waits until no rotation is in progress and every node trusts the cluster's root, the user
/// interrupts, or only nodes that are down are left.
async fn wait(app: &mut App, quiet: bool, deadline: i64) -> Outcome {
    let mut screen = Screen::new(app.terminal.screen);
    let mut stall = Stall::default();
    let mut interrupt = signal(SignalKind::interrupt())?;
    if !quiet {
        draw(app, &mut screen, &rotation::begin())?;
    }
    loop {
        let (lines, verdict) = tokio::select! {
            polled = poll(app, &mut stall, deadline) => polled?,
            _ = interrupt.recv() => return interrupted(app, quiet),
        };
        if !quiet {
            draw(app, &mut screen, &lines)?;
        }
        if verdict == Verdict::Done {
            return Ok(());
        }
        tokio::select! {
            () = tokio::time::sleep(POLL) => {}
            _ = interrupt.recv() => return interrupted(app, quiet),
        }
    }
}

async fn poll(
    app: &App,
    stall: &mut Stall,
    deadline: i64,
) -> Result<(Vec<Line>, Verdict), CliError> {
    let swarm: Swarm = app.client.get("/swarm", &[]).await?;
    let nodes: Vec<_> = app.client.get("/nodes", &[]).await?;
    if let Some(names) = stall.down_nodes(rotation::awaited(&swarm, &nodes), now(app), deadline) {
        return Err(CliError::refused(format!(
            "the rotation waits for nodes that are down: {names}. It goes on when they return, or after `{BINARY} node rm`"
        )));
    }
    Ok(rotation::poll(&swarm, &nodes))
}

fn interrupted(app: &mut App, quiet: bool) -> Outcome {
    if !quiet {
        app.say("Operation continuing in background.")?;
        app.say(format_args!(
            "Use `{BINARY} swarm ca` and `{BINARY} node ls` to check progress."
        ))?;
    }
    Ok(())
}

fn print_root(app: &mut App, swarm: &Swarm) -> Outcome {
    let root = swarm.info.tls_info.trust_root.trim();
    if root.is_empty() {
        return Err(CliError::refused("No CA information available"));
    }
    app.say(root)
}
