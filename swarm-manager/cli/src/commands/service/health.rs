//! What the flags of health checks and log drivers do. Each belongs to a group, of which a service
//! has all or nothing.

use std::collections::BTreeMap;

use swarm_api::container::spec::Healthcheck;
use swarm_api::swarm::service_spec::ServiceSpec;
use swarm_api::swarm::task_spec::LogDriver;

use super::row::Given;
use super::spec_fields::container;
use crate::error::{CliError, Outcome};
use crate::values::pairs;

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
pub(super) fn check(spec: &mut ServiceSpec, given: &Given<'_>) -> Outcome {
    let matches = given.matches;
    let check = container(spec).healthcheck.get_or_insert_default();
    if matches.on("no-healthcheck") {
        if matches.any_changed(&HEALTH_FLAGS) {
            return Err(CliError::refused(
                "--no-healthcheck conflicts with --health-* options",
            ));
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

/// `--log-driver` and `--log-opt`. Another driver has other options, so it begins without any.
#[expect(
    clippy::unnecessary_wraps,
    reason = "the rows of the table call all of these functions in the same way"
)]
pub(super) fn log_driver(spec: &mut ServiceSpec, given: &Given<'_>) -> Outcome {
    let matches = given.matches;
    let mut driver = spec.task_template.log_driver.take().unwrap_or_default();
    if let Some(name) = matches.given_text("log-driver") {
        driver = LogDriver {
            name: name.to_owned(),
            options: BTreeMap::new(),
        };
    }
    driver.options.extend(pairs(matches.list("log-opt")));
    spec.task_template.log_driver = Some(driver).filter(|driver| *driver != LogDriver::default());
    Ok(())
}
