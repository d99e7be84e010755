//! Checks credentials with a registry, as `docker login` does before it stores them.

use swarm_executor_base::PullFailure;

use super::repository::Repository;
use super::settings::{Endpoint, Registries};
use crate::RegistryCredentials;

/// Fails with [`PullFailure::Unauthorized`] if the registry `HOST[:PORT]` refuses the user.
pub async fn log_in(
    registry: &str,
    credentials: &RegistryCredentials,
    registries: &Registries,
) -> Result<(), PullFailure> {
    let endpoints = vec![Endpoint::registry(registry)?];
    let server = Repository::on(registries, endpoints, Some(credentials));
    server.log_in().await
}
