//! What a service needs from registries: the image's digest, which the server looks up, and the
//! user's credentials.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use serde_json::json;
use swarm_api::image::{DistributionInspect, DistributionPlatform};
use swarm_api::swarm::service_spec::ServiceSpec;
use swarm_api::swarm::task_spec::Platform;
use swarm_model::image_reference::ImageReference;

use super::flags::spec_fields::{container, placement};
use crate::app::App;
use crate::credentials::{Store, key};
use crate::error::CliError;
use crate::values::image;

/// Gives the image of a specification its tag, and with `pin` also its digest and platforms.
/// Returns the warning to show when the registry does not respond; the service is created all the
/// same.
pub(in crate::commands) async fn resolve(
    app: &App,
    spec: &mut ServiceSpec,
    pin: bool,
    auth: Option<&str>,
) -> Option<String> {
    let tagged = image::with_tag(&container(spec).image);
    container(spec).image.clone_from(&tagged);
    if !pin {
        return None;
    }
    let path = format!("/distribution/{tagged}/json");
    let response = app.client.get_with(&path, &[], &headers(auth)).await;
    let Ok(DistributionInspect {
        descriptor,
        platforms,
    }) = response
    else {
        return Some(warning(&tagged));
    };
    if !descriptor.digest.is_empty() {
        container(spec).image = image::with_digest(&tagged, &descriptor.digest);
    }
    if !platforms.is_empty() {
        placement(spec).platforms = platforms.into_iter().map(platform).collect();
    }
    None
}

/// Whether the server keeps a service pinned when it gets this specification without a digest, so that
/// the warning of [`resolve`] does not apply.
pub(in crate::commands) fn stays_pinned(stored: &ServiceSpec, sent: &ServiceSpec) -> bool {
    let [stored, sent] = [stored, sent].map(|spec| {
        let container = spec.task_template.container_spec.as_ref();
        container.map_or("", |container| container.image.as_str())
    });
    stored.split_once('@').is_some_and(|(name, _)| name == sent)
}

/// The headers of a request that may carry credentials.
pub(in crate::commands) fn headers(auth: Option<&str>) -> Vec<(&str, &str)> {
    auth.map(|auth| ("X-Registry-Auth", auth))
        .into_iter()
        .collect()
}

/// The CPU `arm` stands for several variants that do not run each other's binaries, and the
/// registry does not say which one is meant. So any CPU is taken.
fn platform(found: DistributionPlatform) -> Platform {
    Platform {
        architecture: Some(found.architecture)
            .filter(|architecture| architecture != "arm")
            .unwrap_or_default(),
        os: found.os,
    }
}

fn warning(image: &str) -> String {
    format!(
        "image {image} could not be accessed on a registry to record\n\
         its digest. Each node will access {image} independently,\n\
         possibly leading to different nodes running different\n\
         versions of the image.\n"
    )
}

/// The `X-Registry-Auth` header for an image, from the user's Docker configuration. It has empty
/// credentials when the configuration has none.
pub(in crate::commands) fn credentials(image: &str) -> Result<String, CliError> {
    let mut auth = json!({});
    // The agent refuses what is no reference.
    if let Ok(image) = ImageReference::parse(image) {
        let found = Store::of_user().get(image.domain());
        let failed = |why| CliError::refused(format!("error getting credentials - {why}"));
        if let Some(found) = found.map_err(failed)? {
            auth = json!(found);
            auth["serveraddress"] = key(image.domain()).into();
        }
    }
    Ok(URL_SAFE.encode(auth.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_is_dockers() {
        assert!(
            warning("x:1").starts_with(
                "image x:1 could not be accessed on a registry to record\nits digest."
            )
        );
    }

    #[test]
    fn a_service_for_arm_is_not_bound_to_a_variant() {
        let found = DistributionPlatform {
            architecture: "arm".to_owned(),
            os: "linux".to_owned(),
        };
        assert_eq!(json!(platform(found)), json!({"OS": "linux"}));
    }
}
