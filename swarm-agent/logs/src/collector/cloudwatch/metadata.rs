//! Asks EC2's instance metadata service (IMDSv2) and ECS's agent for the region and for keys.

use std::io;
use std::time::Duration;

use aws_credential_types::Credentials;
use reqwest::{Method, RequestBuilder};
use rustls::ClientConfig;
use serde_json::Value;
use swarm_executor_base::proxy::Proxies;

use crate::collector::environment::Environment;
use crate::collector::http::Http;
use crate::collector::protocol::Failure;

const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Metadata {
    /// Without a proxy: these services are link-local, and their replies are secret.
    http: Http,
    /// `None` if the operator has disabled the instance metadata service.
    instance: Option<String>,
}

impl Metadata {
    pub(super) fn new(tls: ClientConfig, environment: &Environment) -> io::Result<Self> {
        let is = |name: &str, value: &str| {
            let found = environment.get(name);
            found.is_some_and(|found| found.eq_ignore_ascii_case(value))
        };
        let url = match environment.get("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
            Some(url) => url.trim_end_matches('/'),
            None if is("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "IPv6") => {
                "http://[fd00:ec2::254]"
            }
            None => "http://169.254.169.254",
        };
        Ok(Self {
            http: Http::new(tls, Proxies::default(), TIMEOUT)?,
            instance: (!is("AWS_EC2_METADATA_DISABLED", "true")).then(|| url.to_owned()),
        })
    }

    pub(super) fn region(&self) -> Result<String, Failure> {
        self.of_instance("placement/region").map_err(|failure| {
            Failure::Temporary(format!(
                "no awslogs-region, no AWS_REGION, and no region from the instance metadata service: {failure}"
            ))
        })
    }

    pub(super) fn instance_keys(&self) -> Result<Credentials, Failure> {
        const ROLES: &str = "iam/security-credentials/";
        let role = self.of_instance(ROLES);
        let reply = role.and_then(|role| self.of_instance(&format!("{ROLES}{role}")));
        reply.and_then(|reply| keys(&reply)).map_err(|failure| {
            Failure::Temporary(format!(
                "no AWS keys in the agent's environment or files, and none from the instance metadata service: {failure}"
            ))
        })
    }

    pub(super) fn container_keys(&self, url: &str) -> Result<Credentials, Failure> {
        let reply = self.text(self.http.request(Method::GET, url));
        reply.and_then(|reply| keys(&reply)).map_err(|failure| {
            Failure::Temporary(format!(
                "no AWS keys from the credentials endpoint: {failure}"
            ))
        })
    }

    fn of_instance(&self, path: &str) -> Result<String, Failure> {
        let disabled = || Failure::Temporary("AWS_EC2_METADATA_DISABLED is set".to_owned());
        let server = self.instance.as_ref().ok_or_else(disabled)?;
        let request = |method, path: &str| self.http.request(method, &format!("{server}{path}"));
        let session = request(Method::PUT, "/latest/api/token")
            .header("X-aws-ec2-metadata-token-ttl-seconds", "60")
            .header("Content-Length", "0");
        let token = self.text(session)?;
        let query = request(Method::GET, &format!("/latest/meta-data/{path}"));
        self.text(query.header("X-aws-ec2-metadata-token", token))
    }

    fn text(&self, request: RequestBuilder) -> Result<String, Failure> {
        let reply = self.http.send(request)?;
        if !reply.status.is_success() {
            return Err(Failure::Temporary(reply.status.to_string()));
        }
        Ok(reply.body.trim().to_owned())
    }
}

fn keys(reply: &str) -> Result<Credentials, Failure> {
    let reply: Value = serde_json::from_str(reply).unwrap_or_default();
    let field = |name: &str| reply[name].as_str().filter(|text| !text.is_empty());
    let pair = field("AccessKeyId").zip(field("SecretAccessKey"));
    let (id, secret) = pair.ok_or_else(|| Failure::Temporary("the reply has none".to_owned()))?;
    let token = field("Token").map(str::to_owned);
    Ok(Credentials::new(id, secret, token, None, "metadata"))
}
