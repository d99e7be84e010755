//! The flags of a health check, which services and standalone containers share.

use swarm_api::container::spec::Healthcheck;

use crate::flags::Matches;

const HEALTH_FLAGS: [&str; 6] = [
    "health-cmd",
    "health-interval",
    "health-retries",
    "health-start-interval",
    "health-start-period",
    "health-timeout",
];

/// `--health-*` and `--no-healthcheck`. Each `--health-*` flag ends what an earlier
/// `--no-healthcheck` said.
pub(crate) fn apply(check: &mut Healthcheck, matches: &Matches) -> Result<(), String> {
    if matches.on("no-healthcheck") {
        if matches.any_changed(&HEALTH_FLAGS) {
            return Err("--no-healthcheck conflicts with --health-* options".to_owned());
        }
        *check = Healthcheck {
            test: vec!["NONE".to_owned()],
            ..Healthcheck::default()
        };
        return Ok(());
    }
    if check.test.first().is_some_and(|kind| kind == "NONE") {
        check.test.clear();
    }
    match matches.given_text("health-cmd") {
        // The image's command again.
        Some("") => check.test.clear(),
        Some(command) => check.test = vec!["CMD-SHELL".to_owned(), command.to_owned()],
        None => {}
    }
    for (name, value) in [
        ("health-interval", &mut check.interval),
        ("health-retries", &mut check.retries),
        ("health-start-interval", &mut check.start_interval),
        ("health-start-period", &mut check.start_period),
        ("health-timeout", &mut check.timeout),
    ] {
        if let Some(number) = matches.number(name) {
            *value = number;
        }
    }
    Ok(())
}
