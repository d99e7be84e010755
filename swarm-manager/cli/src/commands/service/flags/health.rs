//! What the flags of health checks and log drivers do. Each belongs to a group, of which a service
//! has all or nothing.

use std::collections::BTreeMap;

use swarm_api::swarm::service_spec::ServiceSpec;
use swarm_api::swarm::task_spec::LogDriver;

use super::row::Given;
use super::spec_fields::container;
use crate::commands::health;
use crate::error::{CliError, Outcome};
use crate::values::pairs;

pub(in crate::commands::service) fn check(spec: &mut ServiceSpec, given: &Given<'_>) -> Outcome {
    let check = container(spec).healthcheck.get_or_insert_default();
    health::apply(check, given.matches).map_err(CliError::refused)
}

/// `--log-driver` and `--log-opt`. Another driver has other options, so it begins without any.
#[expect(
    clippy::unnecessary_wraps,
    reason = "the rows of the table call all of these functions in the same way"
)]
pub(in crate::commands::service) fn log_driver(
    spec: &mut ServiceSpec,
    given: &Given<'_>,
) -> Outcome {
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
