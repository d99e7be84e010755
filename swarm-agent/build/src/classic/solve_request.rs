//! The parameters of `/build` as a request to BuildKit's Dockerfile frontend.

use swarm_api::build::request::{BuildRequest, ContextSource, StepNetwork};

use crate::{
    exporter::MOBY,
    grpc::{
        encode,
        messages::{Attributes, CacheOptions, Exporter, SolveRequest},
    },
};

/// `reference` names the build and its session. `gateway` has the addresses for `host-gateway`,
/// separated by commas.
pub(super) fn new(request: &BuildRequest, reference: &str, gateway: &str) -> SolveRequest {
    let inline = request.arguments.get("BUILDKIT_INLINE_CACHE");
    let inline = inline.filter(|value| *value == "1" || value.eq_ignore_ascii_case("true"));
    let inline = inline.map(|_| Exporter {
        kind: "inline".to_owned(),
        attributes: Attributes::new(),
    });
    let on_host = (request.network == StepNetwork::Host).then(|| "network.host".to_owned());
    SolveRequest {
        reference: reference.to_owned(),
        session: reference.to_owned(),
        frontend: "dockerfile.v0".to_owned(),
        frontend_attributes: attributes(request, gateway),
        cache: Some(CacheOptions {
            exports: inline.into_iter().collect(),
        }),
        entitlements: on_host.into_iter().collect(),
        exporters: exporter(request).iter().map(encode).collect(),
        ..SolveRequest::default()
    }
}

fn attributes(request: &BuildRequest, gateway: &str) -> Attributes {
    let remote = match &request.context {
        ContextSource::Remote(url) => url.as_str(),
        ContextSource::Body | ContextSource::Upload | ContextSource::Session => "",
    };
    let network = match request.network {
        StepNetwork::Bridge => "",
        StepNetwork::Host => "host",
        StepNetwork::None => "none",
    };
    let resolve = if request.pull { "pull" } else { "local" };
    let shm_size = (request.shm_size > 0).then(|| request.shm_size.to_string());
    let optional = [
        ("context", remote.to_owned()),
        ("filename", request.dockerfile.clone()),
        ("target", request.target.clone()),
        ("platform", request.platform.clone()),
        ("image-resolve-mode", resolve.to_owned()),
        ("cache-from", request.cache_from.join(",")),
        ("force-network-mode", network.to_owned()),
        ("add-hosts", extra_hosts(request, gateway)),
        ("shm-size", shm_size.unwrap_or_default()),
        ("ulimit", request.ulimits.join(",")),
        ("cgroup-parent", request.cgroup_parent.clone()),
    ];
    let given = optional.into_iter().filter(|(_, value)| !value.is_empty());
    let mut all: Attributes = given.map(|(name, it)| (name.to_owned(), it)).collect();
    for (prefix, values) in [
        ("build-arg", &request.arguments),
        ("label", &request.labels),
    ] {
        let values = values.iter();
        all.extend(values.map(|(name, value)| (format!("{prefix}:{name}"), value.clone())));
    }
    // Its value would name the stages to which it is limited.
    all.extend(request.no_cache.then(|| ("no-cache".into(), String::new())));
    all
}

fn extra_hosts(request: &BuildRequest, gateway: &str) -> String {
    let mut entries = Vec::new();
    for (name, address) in &request.extra_hosts {
        match address {
            Some(address) => entries.push(format!("{name}={address}")),
            None => entries.extend(gateway.split(',').map(|it| format!("{name}={it}"))),
        }
    }
    entries.join(",")
}

fn exporter(request: &BuildRequest) -> Option<Exporter> {
    let (kind, mut attributes) = match request.output.clone() {
        None => (MOBY.to_owned(), Attributes::new()),
        Some(output) if output.kind == "cacheonly" => return None,
        Some(output) => (output.kind, output.attrs),
    };
    let names: Vec<String> = request.tags.iter().map(ToString::to_string).collect();
    if [MOBY, "image"].contains(&kind.as_str()) && !names.is_empty() {
        attributes.insert("name".to_owned(), names.join(","));
    }
    Some(Exporter { kind, attributes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_parameter_reaches_the_frontend() {
        let query = r#"remote=https://a.test/b.git&dockerfile=f&target=s&platform=linux/arm64&pull=1&cachefrom=["a","b"]&networkmode=host&extrahosts=a:192.0.2.1&extrahosts=b:host-gateway&shmsize=9&ulimits=[{"Name":"core","Soft":1,"Hard":2}]&cgroupparent=/c&nocache=1&buildargs={"BUILDKIT_INLINE_CACHE":"1"}&labels={"l":""}"#;
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let pairs: Vec<_> = pairs.map(|(a, b)| (a.to_owned(), b.to_owned())).collect();
        let solve = new(&BuildRequest::parse(&pairs, "").unwrap(), "r", "192.0.2.2");
        let seen = solve.frontend_attributes.iter();
        let seen: Vec<_> = seen.map(|(name, it)| format!("{name} {it}")).collect();
        let expected = [
            "add-hosts a=192.0.2.1,b=192.0.2.2",
            "build-arg:BUILDKIT_INLINE_CACHE 1",
            "cache-from a,b",
            "cgroup-parent /c",
            "context https://a.test/b.git",
            "filename f",
            "force-network-mode host",
            "image-resolve-mode pull",
            "label:l ",
            "no-cache ",
            "platform linux/arm64",
            "shm-size 9",
            "target s",
            "ulimit core=1:2",
        ];
        assert_eq!(seen, expected);
        assert_eq!(solve.entitlements, ["network.host"]);
        assert_eq!(solve.cache.unwrap().exports[0].kind, "inline");
    }
}
