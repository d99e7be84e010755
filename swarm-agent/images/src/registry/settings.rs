//! Mirrors, insecure registries and timeouts.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use ipnet::IpNet;
use reqwest::Url;
use swarm_executor_base::PullFailure;
use swarm_executor_base::proxy::{Proxies, bare_host};

/// The registry of images without a domain in their name. Only this one has mirrors, as in Docker.
pub(super) const DOCKER_HUB: &str = "docker.io";
const DOCKER_HUB_SERVER: &str = "registry-1.docker.io";

/// Settings of registries.
#[derive(Clone, Debug)]
pub struct Registries {
    /// By default those on loopback.
    pub insecure: Vec<InsecureRegistry>,
    /// Mirrors of Docker Hub. They are asked first, in this order.
    pub mirrors: Vec<Mirror>,
    /// Each may have a directory `HOST[:PORT]` with that server's CAs and client certificates.
    pub certs_dirs: Vec<PathBuf>,
    /// The directory whose `config.json` names the node's credential helpers.
    pub docker_config: Option<PathBuf>,
    pub proxies: Proxies,
    pub timeouts: RegistryTimeouts,
}

impl Default for Registries {
    fn default() -> Self {
        let loopback = [
            IpNet::new_assert(Ipv4Addr::LOCALHOST.into(), 8).trunc(),
            IpAddr::from(Ipv6Addr::LOCALHOST).into(),
        ];
        Self {
            insecure: loopback.map(InsecureRegistry::Subnet).into(),
            mirrors: Vec::new(),
            certs_dirs: Vec::new(),
            docker_config: None,
            proxies: Proxies::default(),
            timeouts: RegistryTimeouts::default(),
        }
    }
}

/// How long the client waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegistryTimeouts {
    /// For a connection, and for a server's first response. Docker allows as much.
    pub connect: Duration,
    /// For the next byte of a body. The headers may take twice as long, because a pull-through
    /// cache may fetch a layer before it responds.
    pub stall: Duration,
    /// The first pause of the back-off.
    pub backoff: Duration,
    /// For the digest of a tag, with all retries, if a task could start from the node's copy.
    pub with_copy: Duration,
    /// The same while the registry is known to be down.
    pub during_outage: Duration,
    /// For pinning a tag to its digest, with all retries. A client waits for it, and can do without.
    pub resolve: Duration,
}

impl Default for RegistryTimeouts {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(15),
            stall: Duration::from_secs(30),
            backoff: Duration::from_secs(1),
            with_copy: Duration::from_mins(1),
            during_outage: Duration::from_secs(2),
            resolve: Duration::from_secs(30),
        }
    }
}

/// Registries whose certificate is not verified, and that may have no TLS at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InsecureRegistry {
    /// `HOST[:PORT]`, as in the names of its images.
    Name(String),
    /// Those with an address in this subnet.
    Subnet(IpNet),
}

/// A mirror, written as `http[s]://HOST[:PORT][/PATH]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mirror {
    /// `HOST[:PORT]` as it was written.
    address: String,
    /// Ends with a slash.
    url: Url,
}

/// A setting that names no server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRegistry {
    #[error(
        "invalid mirror: no scheme specified for {0:?}: must use either 'https://' or 'http://'"
    )]
    NoScheme(String),
    #[error("invalid mirror: expected http[s]://HOST[:PORT][/PATH], without a user or a query")]
    Mirror,
    #[error("insecure registry {0:?} is not valid: expected HOST[:PORT] or a subnet")]
    Insecure(String),
}

/// A server that may have an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    /// `HOST[:PORT]` as users write it: in messages, in `certs.d` and among the insecure ones.
    pub(super) name: String,
    /// The root of its API, up to `/v2/`.
    pub(super) api: Url,
    pub(super) is_mirror: bool,
}

impl Endpoint {
    pub(super) fn registry(name: &str) -> Result<Self, PullFailure> {
        let server = if name == DOCKER_HUB {
            DOCKER_HUB_SERVER
        } else {
            name
        };
        let api = server_url(&format!("https://{server}/v2/"));
        let api = api.ok_or_else(|| PullFailure::Registry {
            registry: name.to_owned(),
            reason: "invalid host or port".to_owned(),
        })?;
        Ok(Self {
            name: name.to_owned(),
            api,
            is_mirror: false,
        })
    }

    /// The names of its directories in `certs.d`.
    pub(super) fn certs_names(&self) -> Vec<&str> {
        let hub = (self.name == DOCKER_HUB).then_some(DOCKER_HUB_SERVER);
        [self.name.as_str()].into_iter().chain(hub).collect()
    }
}

impl Registries {
    /// The mirrors of a registry, then the registry itself.
    pub(super) fn endpoints(&self, registry: &str) -> Result<Vec<Endpoint>, PullFailure> {
        let mirrors = self.mirrors.iter().filter(|_| registry == DOCKER_HUB);
        let mirrors = mirrors.map(|mirror| {
            let mut api = mirror.url.clone();
            api.set_path(&format!("{}v2/", mirror.url.path()));
            Endpoint {
                name: mirror.address.clone(),
                api,
                is_mirror: true,
            }
        });
        Ok(mirrors.chain([Endpoint::registry(registry)?]).collect())
    }

    /// Looks the server's name up if that decides it. Docker Hub is never insecure.
    pub(super) async fn is_insecure(&self, endpoint: &Endpoint) -> bool {
        if endpoint.name == DOCKER_HUB {
            return false;
        }
        if self.lists_as_insecure(&endpoint.name, &[]) {
            return true;
        }
        let host = bare_host(&endpoint.api);
        // Behind a proxy, the host's own name servers may not respond at all.
        let lookup = tokio::net::lookup_host((host, 0));
        let found = tokio::time::timeout(self.timeouts.connect / 3, lookup).await;
        let found = found.into_iter().flatten().flatten();
        let addresses: Vec<IpAddr> = found.map(|address| address.ip()).collect();
        self.lists_as_insecure(&endpoint.name, &addresses)
    }

    fn lists_as_insecure(&self, name: &str, addresses: &[IpAddr]) -> bool {
        self.insecure.iter().any(|entry| match entry {
            InsecureRegistry::Name(listed) => listed.eq_ignore_ascii_case(name),
            InsecureRegistry::Subnet(subnet) => addresses.iter().any(|ip| subnet.contains(ip)),
        })
    }
}

/// A URL that has nothing but scheme, host, port and path.
fn server_url(text: &str) -> Option<Url> {
    Url::parse(text)
        .ok()
        .filter(|_| !text.contains(['@', '?', '#', '\\']))
}

impl FromStr for InsecureRegistry {
    type Err = InvalidRegistry;

    /// Docker ignores a scheme as well.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let name = text.trim();
        if let Ok(subnet) = name.parse::<IpNet>() {
            return Ok(Self::Subnet(subnet.trunc()));
        }
        let name = name.strip_prefix("http://").unwrap_or(name);
        let name = name.strip_prefix("https://").unwrap_or(name);
        let name = name.trim_end_matches('/');
        if name.contains('/') {
            return Err(InvalidRegistry::Insecure(text.to_owned()));
        }
        Ok(Self::Name(name.to_owned()))
    }
}

impl fmt::Display for InsecureRegistry {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => name.fmt(to),
            Self::Subnet(subnet) => subnet.fmt(to),
        }
    }
}

impl FromStr for Mirror {
    type Err = InvalidRegistry;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let Some(("http" | "https", rest)) = text.split_once("://") else {
            return Err(InvalidRegistry::NoScheme(text.to_owned()));
        };
        let address = rest.split('/').next().unwrap_or_default().to_owned();
        let url = server_url(&format!("{}/", text.trim_end_matches('/')));
        let url = url.filter(|_| !address.is_empty());
        let url = url.ok_or(InvalidRegistry::Mirror)?;
        Ok(Self { address, url })
    }
}

impl fmt::Display for Mirror {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn registries_are_insecure_by_name_by_subnet_or_on_loopback() {
        let mut registries = Registries::default();
        let listed = ["http://Plain.test:5000/", "10.1.2.3/16", "docker.io"];
        let listed = listed.map(|text| text.parse::<InsecureRegistry>().unwrap());
        registries.insecure.extend(listed);
        for (name, expected) in [
            ("localhost:5000", true),
            ("127.0.0.5", true),
            ("[::1]:5000", true),
            ("plain.test:5000", true),
            ("10.1.200.1:443", true),
            ("10.2.0.1:5000", false),
            ("docker.io", false),
        ] {
            let endpoint = Endpoint::registry(name).unwrap();
            assert_eq!(registries.is_insecure(&endpoint).await, expected, "{name}");
        }
        assert!(!registries.lists_as_insecure("plain.test", &[]));
        for wrong in ["10.0.0.0/33", "ftp://a", "a/b"] {
            assert!(wrong.parse::<InsecureRegistry>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_images_of_dockers_registry_have_mirrors() {
        let mirrors = ["http://10.0.0.1:5000/", "https://cache.test/api/hub"];
        let registries = Registries {
            mirrors: mirrors.map(|text| text.parse().unwrap()).into(),
            ..Registries::default()
        };
        let asked = |registry| {
            let endpoints = registries.endpoints(registry).unwrap().into_iter();
            let urls = endpoints.map(|endpoint| endpoint.api.to_string());
            urls.collect::<Vec<_>>()
        };
        let hub = [
            "http://10.0.0.1:5000/v2/",
            "https://cache.test/api/hub/v2/",
            "https://registry-1.docker.io/v2/",
        ];
        assert_eq!(asked("docker.io"), hub);
        assert_eq!(asked("quay.io"), ["https://quay.io/v2/"]);
        assert_eq!(asked("nodot"), ["https://nodot/v2/"]);
        assert!(registries.endpoints("a:99999").is_err());
        assert_eq!(registries.mirrors[0].to_string(), mirrors[0]);
        for wrong in ["a:5000", "ftp://a", "http://a/?b", "https://", "http://u@a"] {
            assert!(wrong.parse::<Mirror>().is_err(), "{wrong}");
        }
    }
}
