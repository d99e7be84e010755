//! The parameters of `POST /build`.

use std::{collections::BTreeMap, net::IpAddr};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde::de::DeserializeOwned;
use swarm_derive::docker;
use swarm_model::{image_reference::ImageReference, types::HOST_GATEWAY};

use crate::{
    HttpError,
    container::{spec::Ulimit, ulimit},
    image::login::registry_of,
    json,
    logs::flag,
};

/// Resource limits of the steps. BuildKit's releases differ in whether they apply them, and do not
/// say so.
const LIMITS: [&str; 7] = [
    "memory",
    "memswap",
    "cpushares",
    "cpuperiod",
    "cpuquota",
    "cpusetcpus",
    "cpusetmems",
];

/// What a client asks to be built.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BuildRequest {
    /// Whether the client expects text (`version=1`), and not BuildKit's status messages.
    pub is_classic: bool,
    /// Whether the client wants only the image ID, unless the build fails.
    pub quiet: bool,
    /// The client's identifier of the build, for `/build/cancel`. May be empty.
    pub id: String,
    /// The identifier of the client's `/session`. May be empty.
    pub session: String,
    /// Where the context comes from.
    pub context: ContextSource,
    /// The path of the Dockerfile in the context.
    pub dockerfile: String,
    /// The names of the image.
    pub tags: Vec<ImageReference>,
    /// The stage to build; empty for the last one.
    pub target: String,
    /// `OS[/ARCHITECTURE[/VARIANT]]`; empty for the host's.
    pub platform: String,
    /// The values of `ARG`s.
    pub arguments: BTreeMap<String, String>,
    /// The image's labels.
    pub labels: BTreeMap<String, String>,
    /// Whether every step runs again.
    pub no_cache: bool,
    /// Images with an inline cache.
    pub cache_from: Vec<String>,
    /// Whether registries are asked for base images that the node has.
    pub pull: bool,
    /// The network of the steps.
    pub network: StepNetwork,
    /// Names for the steps' `/etc/hosts`. `None` stands for the address of the host.
    pub extra_hosts: Vec<(String, Option<IpAddr>)>,
    /// The size of the steps' `/dev/shm` in bytes; 0 for the default.
    pub shm_size: u64,
    /// The steps' ulimits, each as `NAME=SOFT:HARD`.
    pub ulimits: Vec<String>,
    /// The cgroup below which the steps run. May be empty.
    pub cgroup_parent: String,
    /// What to make instead of a local image.
    pub output: Option<Output>,
    /// Credentials by registry, as [`registry_of`] names it.
    pub logins: BTreeMap<String, RegistryLogin>,
}

/// Where the context of a build comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ContextSource {
    /// The body of the request.
    #[default]
    Body,
    /// The body of a second request, see [`upload_target`].
    Upload,
    /// The client's session.
    Session,
    /// The URL of a Git repository, an archive or a Dockerfile.
    Remote(String),
}

/// The network of a build's steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StepNetwork {
    /// The builder's default.
    #[default]
    Bridge,
    /// The host's.
    Host,
    /// Only loopback.
    None,
}

/// One of BuildKit's exporters.
#[docker]
pub struct Output {
    /// Its name, such as `local` or `tar`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Its options.
    pub attrs: BTreeMap<String, String>,
}

/// Credentials for a registry. Without a user, the secret is an identity token.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq)]
pub struct RegistryLogin {
    /// The user.
    pub username: String,
    /// The password or token.
    #[debug(skip)]
    pub secret: String,
}

/// The identifier of the build whose context this request carries, if that is all that it does.
pub fn upload_target(query: &[(String, String)]) -> Option<&str> {
    let (_, id) = query.iter().find(|(name, _)| name == "buildid")?;
    id.strip_prefix("upload-request:")
}

/// Parses the name of a built image.
pub fn parse_tag(text: &str) -> Result<ImageReference, HttpError> {
    let tag = ImageReference::parse(text).map_err(|error| HttpError::invalid(error.to_string()))?;
    match tag.digest() {
        None => Ok(tag),
        Some(_) => Err(HttpError::invalid("build tag cannot contain a digest")),
    }
}

impl BuildRequest {
    /// Reads the query and the header `X-Registry-Config`. `rm` and `forcerm` are about
    /// intermediate containers, of which BuildKit leaves none.
    pub fn parse(pairs: &[(String, String)], registry_config: &str) -> Result<Self, HttpError> {
        let query = Parameters {
            pairs,
            first: pairs.iter().rev().cloned().collect(),
        };
        query.refuse_unsupported()?;
        let arguments: BTreeMap<String, Option<String>> = query.json("buildargs")?;
        let arguments = arguments.into_iter();
        let mut tags = query.each("t", parse_tag)?;
        tags.dedup();
        Ok(Self {
            is_classic: query.is_classic()?,
            quiet: flag(&query.first, "q"),
            id: query.text("buildid").to_owned(),
            session: query.text("session").to_owned(),
            context: query.context()?,
            dockerfile: match query.text("dockerfile") {
                "" | "." => "Dockerfile".to_owned(),
                path => path.to_owned(),
            },
            tags,
            target: query.text("target").to_owned(),
            platform: query.platform()?,
            // An argument without a value keeps its default.
            arguments: arguments.filter_map(|it| Some((it.0, it.1?))).collect(),
            labels: query.json("labels")?,
            no_cache: flag(&query.first, "nocache"),
            cache_from: query.json("cachefrom")?,
            pull: flag(&query.first, "pull"),
            network: query.network()?,
            extra_hosts: query.each("extrahosts", extra_host)?,
            shm_size: query.shm_size()?,
            ulimits: query.ulimits()?,
            cgroup_parent: query.text("cgroupparent").to_owned(),
            output: query.output()?,
            logins: logins(registry_config)?,
        })
    }
}

struct Parameters<'a> {
    pairs: &'a [(String, String)],
    /// The first value of each name. docker-py sends a Dockerfile's text as a second `dockerfile`.
    first: BTreeMap<String, String>,
}

impl Parameters<'_> {
    fn text(&self, name: &str) -> &str {
        self.first.get(name).map_or("", String::as_str)
    }

    fn invalid(&self, name: &str) -> HttpError {
        HttpError::invalid_value(name, self.text(name))
    }

    /// Parses all values of a parameter that can be repeated.
    fn each<T>(
        &self,
        name: &str,
        parse: impl Fn(&str) -> Result<T, HttpError>,
    ) -> Result<Vec<T>, HttpError> {
        let given = self.pairs.iter();
        let given = given.filter(|(key, value)| key == name && !value.is_empty());
        given.map(|(_, value)| parse(value)).collect()
    }

    fn json<T: DeserializeOwned + Default>(&self, name: &str) -> Result<T, HttpError> {
        match self.text(name).trim() {
            "" | "null" => Ok(T::default()),
            text => json::parse(text.as_bytes())
                .map_err(|error| HttpError::invalid(format!("invalid value for {name}: {error}"))),
        }
    }

    fn refuse_unsupported(&self) -> Result<(), HttpError> {
        let is_set = |name: &&str| !matches!(self.text(name), "" | "0" | "-1");
        if let Some(name) = LIMITS.into_iter().find(is_set) {
            let what = format!("{name} (a resource limit of a build)");
            return Err(HttpError::unsupported(what));
        }
        if flag(&self.first, "squash") {
            let text = "squash is not supported: use a multi-stage build";
            return Err(HttpError::invalid(text));
        }
        if !self.text("securityopt").is_empty() {
            let text = "securityopt: security options of builds are not supported on linux";
            return Err(HttpError::invalid(text));
        }
        match self.text("isolation") {
            "" | "default" => Ok(()),
            other => Err(HttpError::invalid(format!(
                "unsupported isolation: {other:?}"
            ))),
        }
    }

    fn is_classic(&self) -> Result<bool, HttpError> {
        match self.text("version") {
            "" | "1" => Ok(true),
            "2" => Ok(false),
            _ => Err(self.invalid("version")),
        }
    }

    fn context(&self) -> Result<ContextSource, HttpError> {
        let needing = |name: &str, source| match self.text(name) {
            "" => Err(HttpError::invalid(format!(
                "remote={} needs the parameter {name}",
                self.text("remote")
            ))),
            _ => Ok(source),
        };
        let starts = ["http://", "https://", "git://", "ssh://", "git@"];
        match self.text("remote") {
            "" => Ok(ContextSource::Body),
            "upload-request" => needing("buildid", ContextSource::Upload),
            "client-session" => needing("session", ContextSource::Session),
            url if starts.iter().any(|start| url.starts_with(start)) => {
                Ok(ContextSource::Remote(url.to_owned()))
            }
            path if path.starts_with("github.com/") => {
                let (repository, fragment) = path.split_at(path.find('#').unwrap_or(path.len()));
                let repository = repository.trim_end_matches(".git");
                let url = format!("https://{repository}.git{fragment}");
                Ok(ContextSource::Remote(url))
            }
            _ => Err(self.invalid("remote")),
        }
    }

    /// A single word is an operating system or an architecture. BuildKit checks the rest.
    fn platform(&self) -> Result<String, HttpError> {
        let platform = self.text("platform");
        let alone = "linux amd64 x86_64 386 arm arm64 aarch64 ppc64le riscv64 s390x";
        let is_known = platform.is_empty()
            || platform.starts_with("linux/") && !platform.contains(',')
            || alone.split(' ').any(|word| word == platform);
        if !is_known {
            let text = format!("invalid platform {platform:?}: expected linux/ARCHITECTURE");
            return Err(HttpError::invalid(text));
        }
        Ok(platform.to_owned())
    }

    fn network(&self) -> Result<StepNetwork, HttpError> {
        match self.text("networkmode") {
            "" | "default" | "bridge" => Ok(StepNetwork::Bridge),
            "host" => Ok(StepNetwork::Host),
            "none" => Ok(StepNetwork::None),
            other => Err(HttpError::invalid(format!(
                "networkmode {other:?} is not supported by BuildKit: use bridge, host or none"
            ))),
        }
    }

    fn shm_size(&self) -> Result<u64, HttpError> {
        match self.text("shmsize") {
            "" => Ok(0),
            text => text.parse().map_err(|_| self.invalid("shmsize")),
        }
    }

    fn ulimits(&self) -> Result<Vec<String>, HttpError> {
        let limits: Vec<Ulimit> = self.json("ulimits")?;
        let checked = limits.iter().map(|limit| {
            let text = format!("{}={}:{}", limit.name, limit.soft, limit.hard);
            ulimit::parse(&text).map_err(HttpError::invalid)?;
            Ok(text)
        });
        checked.collect()
    }

    fn output(&self) -> Result<Option<Output>, HttpError> {
        let mut outputs: Vec<Output> = self.json("outputs")?;
        if outputs.len() > 1 {
            return Err(HttpError::invalid("multiple outputs not supported"));
        }
        Ok(outputs.pop())
    }
}

fn extra_host(text: &str) -> Result<(String, Option<IpAddr>), HttpError> {
    let invalid = || HttpError::invalid_value("extrahosts", text);
    let (name, address) = text.split_once([':', '=']).ok_or_else(invalid)?;
    let is_name = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if name.is_empty() || !name.chars().all(is_name) {
        return Err(invalid());
    }
    let address = match address.trim_matches(['[', ']']) {
        HOST_GATEWAY => None,
        address => Some(address.parse().map_err(|_| invalid())?),
    };
    Ok((name.to_owned(), address))
}

/// An entry of `X-Registry-Config`.
#[docker]
struct AuthConfig {
    username: String,
    #[debug(skip)]
    password: String,
    #[debug(skip)]
    identity_token: String,
    #[debug(skip)]
    registry_token: String,
}

fn logins(header: &str) -> Result<BTreeMap<String, RegistryLogin>, HttpError> {
    // The text of a JSON error may quote a password.
    let invalid = || HttpError::invalid("invalid X-Registry-Config: expected JSON in base64");
    let encoded = header.trim_end_matches('=').replace('+', "-");
    let decoded = BASE64_URL_SAFE_NO_PAD.decode(encoded.replace('/', "_"));
    let given: BTreeMap<String, AuthConfig> = match decoded.map_err(|_| invalid())?.trim_ascii() {
        b"" | b"null" => BTreeMap::new(),
        text => json::parse_response(text).map_err(|_| invalid())?,
    };
    let mut logins = BTreeMap::new();
    for (server, config) in given {
        let (username, secret) = if !config.identity_token.is_empty() {
            (String::new(), config.identity_token)
        } else if !config.username.is_empty() {
            (config.username, config.password)
        } else if config.registry_token.is_empty() {
            continue;
        } else {
            let field = format!("registrytoken in X-Registry-Config (for {server})");
            return Err(HttpError::unsupported(field));
        };
        let login = RegistryLogin { username, secret };
        logins.insert(registry_of(&server).to_owned(), login);
    }
    Ok(logins)
}

#[cfg(test)]
mod tests {
    use base64::prelude::BASE64_URL_SAFE;

    use super::*;

    fn parse(query: &str, header: &str) -> Result<BuildRequest, HttpError> {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let pairs: Vec<_> = pairs.map(|(a, b)| (a.to_owned(), b.to_owned())).collect();
        BuildRequest::parse(&pairs, header)
    }

    #[test]
    fn the_zero_values_that_clients_send_mean_nothing() {
        let zeros = "buildargs={}&cachefrom=[]&cgroupparent=&cpuperiod=0&cpusetcpus=&dockerfile=&\
                     labels=null&memory=0&memswap=-1&networkmode=default&rm=False&shmsize=0&t=&\
                     ulimits=null&version=1&q=False&extrahosts=&isolation=default&squash=0";
        let expected = BuildRequest {
            is_classic: true,
            dockerfile: "Dockerfile".to_owned(),
            ..BuildRequest::default()
        };
        assert_eq!(parse(zeros, "e30=").unwrap(), expected);
    }

    #[test]
    fn repeated_and_json_parameters_are_read() {
        let query = r#"dockerfile=f&dockerfile=FROM a&t=a&t=a:latest&t=r.test/b:2&buildargs={"x":"1","y":null}&extrahosts=h:::1&extrahosts=g:host-gateway&ulimits=[{"Name":"nofile","Soft":1,"Hard":2}]&remote=github.com/a/b#dev&outputs=[{"type":"tar","Attrs":null}]"#;
        let request = parse(query, "").unwrap();
        let tags: Vec<_> = request.tags.iter().map(ToString::to_string).collect();
        assert_eq!(tags, ["docker.io/library/a:latest", "r.test/b:2"]);
        assert_eq!(request.arguments, [("x".into(), "1".into())].into());
        let hosts = [("h".to_owned(), "::1".parse().ok()), ("g".to_owned(), None)];
        assert_eq!(request.extra_hosts, hosts);
        assert_eq!(request.dockerfile, "f");
        assert_eq!(request.ulimits, ["nofile=1:2"]);
        let url = "https://github.com/a/b.git#dev".to_owned();
        assert_eq!(request.context, ContextSource::Remote(url));
        assert_eq!(request.output.unwrap().kind, "tar");
    }

    #[test]
    fn what_cannot_be_honoured_is_refused_by_name() {
        for (query, part) in [
            ("memory=1000", "memory"),
            ("cpusetcpus=1", "cpusetcpus"),
            ("squash=1", "squash"),
            ("securityopt=a", "securityopt"),
            ("isolation=hyperv", "isolation"),
            ("networkmode=front", "networkmode \"front\""),
            ("version=3", "version"),
            ("t=Big", "invalid reference format"),
            ("platform=foobar", "invalid platform"),
            ("remote=/etc", "remote"),
            ("remote=client-session", "session"),
            ("shmsize=-1", "shmsize"),
            ("labels=[", "labels"),
            ("extrahosts=a:b", "extrahosts"),
            ("outputs=[{},{}]", "multiple outputs"),
            (r#"ulimits=[{"Name":"x"}]"#, "ulimit"),
        ] {
            let refusal = parse(query, "").unwrap_err().to_string();
            assert!(refusal.contains(part), "{query}: {refusal}");
        }
    }

    #[test]
    fn credentials_are_found_by_registry_and_never_quoted() {
        let sent = |json: &str| parse("", &BASE64_URL_SAFE.encode(json));
        let json = r#"{"https://index.docker.io/v1/":{"username":"u","password":"p","email":null},
                       "r.test":{"Username":"<token>","IdentityToken":"t"},"empty.test":{},"no":null}"#;
        let logins = sent(json).unwrap().logins;
        let logins = logins.iter();
        let logins: Vec<_> = logins
            .map(|(host, it)| format!("{host} {}:{}", it.username, it.secret))
            .collect();
        assert_eq!(logins, ["docker.io u:p", "r.test :t"]);
        let refusal = sent(r#"{"r.test":"secret"}"#).unwrap_err().to_string();
        assert!(!refusal.contains("secret"), "{refusal}");
    }
}
