//! Filters of containers.

use serde_json::Value;
use swarm_model::{time::Timestamp, types::Protocol};

use super::{Filters, matches_pattern};
use crate::{
    HttpError,
    container::{
        self, Container, ContainerState,
        create::port_range,
        view::{exposed_ports, published_ports},
    },
    image::{self, Image},
};

/// Filters of `/containers/json`.
pub const CONTAINERS: &[&str] = &[
    "ancestor",
    "before",
    "exited",
    "expose",
    "health",
    "id",
    "is-task",
    "isolation",
    "label",
    "name",
    "network",
    "publish",
    "since",
    "status",
    "volume",
];

/// Filters of containers. References to other containers have been resolved.
#[derive(Clone, Debug)]
pub struct ContainerFilters {
    filters: Filters,
    before: Option<Timestamp>,
    since: Option<Timestamp>,
    /// The identifiers of the images that `ancestor` stands for.
    images: Vec<String>,
}

impl ContainerFilters {
    /// Resolves the references of the filters `before` and `since` with the containers in `known`.
    pub fn new(filters: Filters, known: &[Container]) -> Result<Self, HttpError> {
        let created = |kind: &str| -> Result<Option<Timestamp>, HttpError> {
            let reference = filters.values(kind).and_then(|mut values| values.next());
            let found = reference.map(|reference| container::find(known, reference));
            Ok(found.transpose()?.map(|container| container.created_at))
        };
        for kind in ["expose", "publish"] {
            for value in filters.values(kind).into_iter().flatten() {
                port_range(value).ok_or_else(|| HttpError::invalid_value(kind, value))?;
            }
        }
        Ok(Self {
            before: created("before")?,
            since: created("since")?,
            images: Vec::new(),
            filters,
        })
    }

    /// Whether [`Self::resolve_images`] has anything to resolve.
    pub fn needs_images(&self) -> bool {
        self.filters.values("ancestor").is_some()
    }

    /// Resolves the references of the filter `ancestor` to the images and their descendants.
    pub fn resolve_images(&mut self, images: &[Image]) {
        let references = self.filters.values("ancestor").into_iter().flatten();
        for ancestor in references.filter_map(|it| image::find(images, it).ok()) {
            let found = images.iter().filter(|it| descends_from(it, ancestor));
            self.images.extend(found.map(|it| it.id.clone()));
        }
    }

    /// Whether a container matches. With `all`, containers that do not run are included.
    pub fn matches(&self, container: &Container, all: bool) -> bool {
        let filters = &self.filters;
        let about_state = ["status", "exited"].map(|kind| filters.values(kind).is_some());
        (all || about_state.contains(&true) || container.is_active())
            && self.before.is_none_or(|at| container.created_at < at)
            && self.since.is_none_or(|at| container.created_at > at)
            && (!self.needs_images() || self.images.contains(&container.image_id))
            && has_identity(filters, container)
            && has_state(filters, container)
            && has_resources(filters, container)
    }
}

/// An image continues the layers and the history of the one that it was built or committed from.
fn descends_from(image: &Image, ancestor: &Image) -> bool {
    let continues = |pointer| {
        let [own, earlier] = [image, ancestor].map(|it| {
            let list = it.configuration.pointer(pointer).and_then(Value::as_array);
            list.map_or(&[][..], Vec::as_slice)
        });
        own.starts_with(earlier)
    };
    image.id == ancestor.id
        || (!ancestor.layers.is_empty() && continues("/rootfs/diff_ids") && continues("/history"))
}

fn has_identity(filters: &Filters, container: &Container) -> bool {
    let is_task = container.standalone.is_none();
    filters.prefix("id", &container.id)
        && filters.labels("label", &container.labels)
        && filters.any("name", |value| {
            matches_pattern(value, &container.name)
                || matches_pattern(value, &format!("/{}", container.name))
        })
        && filters.any("is-task", |value| matches!(value, "true" | "1") == is_task)
        && filters.any("isolation", |value| value.eq_ignore_ascii_case("default"))
}

fn has_state(filters: &Filters, container: &Container) -> bool {
    let has_exited = matches!(container.state, ContainerState::Exited { .. });
    filters.exact("status", container.state_name())
        && filters.exact("health", container.health_name())
        && filters.any("exited", |value| {
            has_exited && !container.is_active() && value.parse() == Ok(container.exit_code())
        })
}

fn has_resources(filters: &Filters, container: &Container) -> bool {
    filters.any("network", |value| is_on_network(container, value))
        && filters.any("volume", |value| {
            container.mounts.iter().any(|mount| {
                let origin = if mount.name.is_empty() {
                    &mount.source
                } else {
                    &mount.name
                };
                origin == value || mount.destination == value
            })
        })
        && filters.any("expose", |value| {
            let mut ports = exposed_ports(container).into_iter();
            container.is_running() && ports.any(|port| is_in_range(value, port))
        })
        && filters.any("publish", |value| {
            let mut ports = published_ports(container).into_iter();
            ports.any(|port| is_in_range(value, (port.host_port, port.protocol)))
        })
}

fn is_on_network(container: &Container, reference: &str) -> bool {
    let is_meant = |name: &str, id: &str| name == reference || id.starts_with(reference);
    let standalone = container.standalone.as_deref();
    let mut wanted = standalone
        .into_iter()
        .flat_map(|it| &it.networking.endpoints);
    let connected = standalone.and_then(|it| it.connected.as_ref());
    let mut connected = connected.into_iter().flat_map(|it| &it.endpoints);
    container
        .networks
        .iter()
        .any(|it| is_meant(&it.network, &it.network_id))
        || connected.any(|it| is_meant(&it.network_name, &it.network_id))
        || (container.network_ids.iter()).any(|(name, id)| is_meant(name, id))
        || wanted.any(|it| it.network == reference)
}

fn is_in_range(range: &str, (port, protocol): (u16, Protocol)) -> bool {
    port_range(range).is_some_and(|(ports, of)| of == protocol && ports.contains(&port))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_model::standalone::networking::{BoundPort, Connected, EndpointConfig};

    use super::*;
    use crate::container::{Phase, Standalone};

    fn filters(kind: &str, value: &str) -> Result<ContainerFilters, HttpError> {
        let text = json!({ kind: [value] }).to_string();
        ContainerFilters::new(Filters::parse(Some(&text), CONTAINERS)?, &[])
    }

    #[test]
    fn standalone_containers_match_by_name_state_network_and_port() {
        let mut standalone = Standalone {
            phase: Phase::Paused,
            connected: Some(Connected {
                endpoints: Vec::new(),
                ports: vec![BoundPort {
                    target: 80,
                    protocol: Protocol::Tcp,
                    host_address: None,
                    host_port: 8080,
                }],
            }),
            ..Standalone::default()
        };
        standalone.networking.endpoints.push(EndpointConfig {
            network: "front".to_owned(),
            ..EndpointConfig::default()
        });
        let container = Container {
            name: "web-12".to_owned(),
            state: ContainerState::Running {
                pid: 1,
                started_at: Timestamp(1),
            },
            exposed_ports: vec!["53/udp".to_owned()],
            standalone: Some(Box::new(standalone)),
            ..Container::default()
        };
        for (kind, matching, other) in [
            ("name", r"^/(db|web)-\d+$", "web-(1"),
            ("status", "paused", "running"),
            ("is-task", "false", "true"),
            ("isolation", "default", "hyperv"),
            ("network", "front", "back"),
            ("expose", "50-60/udp", "53"),
            ("expose", "80", "8080"),
            ("publish", "8000-8080/tcp", "80"),
        ] {
            let found =
                [matching, other].map(|it| filters(kind, it).unwrap().matches(&container, false));
            assert_eq!(found, [true, false], "{kind}");
        }
        for wrong in ["x", "90-80", "80/x", "1.2.3.4:80"] {
            assert_eq!(
                filters("publish", wrong).unwrap_err().status(),
                400,
                "{wrong}"
            );
        }
    }

    #[test]
    fn the_ancestor_of_a_container_is_its_image_or_one_below_that() {
        let image = |id: &str, layers: &[&str], history: &[&str]| Image {
            id: format!("sha256:{id}"),
            tags: vec![format!("image-{id}:latest")],
            layers: layers.iter().map(|it| ((*it).to_owned(), 1)).collect(),
            configuration: json!({"rootfs": {"diff_ids": layers}, "history": history}),
            ..Image::default()
        };
        let images = [
            image("aa", &["a"], &["add"]),
            image("bb", &["a"], &["add", "env"]),
            image("cc", &["a", "c"], &["add", "env", "run"]),
            image("dd", &["d"], &["add"]),
        ];
        let container = Container {
            image_id: "sha256:bb".to_owned(),
            ..Container::default()
        };
        let found = ["image-aa", "bb", "image-cc", "image-dd", "nosuch"].map(|reference| {
            let mut filters = filters("ancestor", reference).unwrap();
            filters.resolve_images(&images);
            filters.matches(&container, true)
        });
        assert_eq!(found, [true, true, false, false, false]);
    }
}
