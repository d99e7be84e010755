//! Fixtures that many tests use.

use std::time::Duration;

use swarm_model::types::{ClusterSpec, ServiceSpec};
use swarm_proto::client::SigningRoot;

use super::Host;

/// A service whose tasks are never run.
pub(crate) fn service(name: &str, replicas: u64) -> ServiceSpec {
    ServiceSpec::replicated(name, "nginx", replicas)
}

/// A cluster whose agents may be silent for minutes: a busy machine does not end their sessions.
pub(crate) fn slow_heartbeats() -> ClusterSpec {
    ClusterSpec {
        heartbeat_period: Duration::from_mins(1),
        ..ClusterSpec::default()
    }
}

/// Starts three managers. The first one is the leader.
pub(crate) async fn three() -> [Host; 3] {
    three_with(ClusterSpec::default()).await
}

/// Like [`three`], with other cluster settings.
pub(crate) async fn three_with(spec: ClusterSpec) -> [Host; 3] {
    let first = Host::start().await;
    first.try_init(spec).await.unwrap();
    let control = first.control();
    let second = Host::start().await;
    let third = Host::start().await;
    for host in [&second, &third] {
        host.join_managers(&control, &first).await;
    }
    [first, second, third]
}

/// A root certificate and key, as an operator would supply them.
pub(crate) fn a_root(days: i64) -> SigningRoot {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.not_after = time::OffsetDateTime::now_utc() + time::Duration::days(days);
    SigningRoot {
        cert_pem: params.self_signed(&key).unwrap().pem(),
        key_pem: key.serialize_pem(),
    }
}
