//! Amazon CloudWatch Logs, with the streams and events of Docker's driver `awslogs`.

mod credentials;
mod endpoint;
mod events;
mod metadata;

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{self as signing, SignableBody, SignableRequest, SigningSettings};
use aws_sigv4::sign::v4;
use reqwest::{Method, RequestBuilder, Url};
use serde_json::{Value, json};
use swarm_executor_base::Timestamp;
use swarm_executor_base::tls::{Verifier, pem};
use swarm_model::logs::driver::CloudWatch;

use self::credentials::Source;
use self::endpoint::Variant;
use self::events::Joiner;
use self::metadata::Metadata;
use super::environment::Environment;
use super::http::{Http, excerpt};
use super::protocol::{Failure, Line, Policy, Protocol};
use crate::forward::Origin;
use crate::stream::STALL_TIMEOUT;

/// AWS offers a role's new keys at least five minutes before the old ones expire.
const KEY_REFRESH: Duration = Duration::from_mins(4);
/// The pause after a failed refresh, during which the earlier keys are used.
const KEY_RETRY: Duration = Duration::from_secs(30);
const ALREADY_EXISTS: &str = "ResourceAlreadyExistsException";
const NOT_FOUND: &str = "ResourceNotFoundException";

pub(super) struct Client {
    options: CloudWatch,
    stream: String,
    environment: Environment,
    joiner: Joiner,
    http: Http,
    metadata: Metadata,
    /// `None` until the instance metadata service has named it.
    region: Option<String>,
    variant: Variant,
    keys: Option<Credentials>,
    refresh_at: Instant,
    is_created: bool,
}

/// An error that the service has replied with.
struct Refusal {
    /// Such as `ThrottlingException`.
    code: String,
    reason: String,
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        match refusal.code.as_str() {
            "InvalidParameterException" | "ValidationException" => Self::Final(refusal.reason),
            _ => Self::Temporary(refusal.reason),
        }
    }
}

fn temporary(error: impl std::fmt::Display) -> Failure {
    Failure::Temporary(error.to_string())
}

impl Client {
    pub(super) fn new(
        options: &CloudWatch,
        origin: &Origin,
        environment: &Environment,
    ) -> Result<Self, Failure> {
        let mut trusted = environment.certificates()?;
        if let Some(bundle) = credentials::setting(environment, "AWS_CA_BUNDLE")? {
            trusted.extend(pem::certificates(&bundle)?);
        }
        let tls = Verifier::trusting(trusted).client().with_no_client_auth();
        let region = options.region.as_deref();
        let region = region.or_else(|| environment.get("AWS_REGION"));
        Ok(Self {
            options: options.clone(),
            stream: options.stream.as_ref().unwrap_or(&origin.tag).clone(),
            environment: environment.clone(),
            joiner: Joiner::new(options.multiline_pattern.as_deref()).map_err(temporary)?,
            metadata: Metadata::new(tls.clone(), environment)?,
            http: Http::new(tls, environment.proxies(), STALL_TIMEOUT)?,
            region: region.map(str::to_owned),
            variant: Variant::of(environment)?,
            keys: None,
            refresh_at: Instant::now(),
            is_created: !options.create_stream,
        })
    }

    fn region(&mut self) -> Result<String, Failure> {
        let region = self.region.clone();
        let region = region.map_or_else(|| self.metadata.region(), Ok)?;
        if !CloudWatch::is_region(&region) {
            return Err(temporary(
                "the node's region is invalid: set awslogs-region",
            ));
        }
        Ok(self.region.insert(region).clone())
    }

    fn keys(&mut self) -> Result<Credentials, Failure> {
        if let Some(keys) = self
            .keys
            .as_ref()
            .filter(|_| Instant::now() < self.refresh_at)
        {
            return Ok(keys.clone());
        }
        let source = Source::of(&self.options, &self.environment);
        let fetched = source.and_then(|source| match source {
            Source::Fixed(keys) => Ok(keys),
            Source::Container(url) => self.metadata.container_keys(&url),
            Source::Instance => self.metadata.instance_keys(),
        });
        self.refresh_at = Instant::now() + fetched.as_ref().map_or(KEY_RETRY, |_| KEY_REFRESH);
        let keys = fetched.or_else(|failure| self.keys.clone().ok_or(failure))?;
        Ok(self.keys.insert(keys).clone())
    }

    fn signed(&mut self, action: &str, body: String) -> Result<RequestBuilder, Failure> {
        let region = self.region()?;
        let url = self.options.endpoint.clone();
        let url =
            Url::parse(&url.unwrap_or_else(|| self.variant.url(&region))).map_err(temporary)?;
        let target = format!("Logs_20140328.{action}");
        let mut headers = vec![
            ("content-type", "application/x-amz-json-1.1"),
            ("x-amz-target", target.as_str()),
        ];
        if self.options.embedded_metrics {
            headers.push(("x-amzn-logs-format", "json/emf"));
        }
        let identity = self.keys()?.into();
        let parameters = v4::SigningParams::builder()
            .identity(&identity)
            .region(&region)
            .name("logs")
            .time(SystemTime::now())
            .settings(SigningSettings::default())
            .build();
        let parameters = parameters.map_err(temporary)?.into();
        let content = SignableBody::Bytes(body.as_bytes());
        let signable = SignableRequest::new("POST", url.as_str(), headers.iter().copied(), content);
        let signed = signing::sign(signable.map_err(temporary)?, &parameters);
        let (added, _signature) = signed.map_err(temporary)?.into_parts();
        let mut request = self.http.request(Method::POST, url.as_str());
        for (name, value) in headers.into_iter().chain(added.headers()) {
            request = request.header(name, value);
        }
        Ok(request.body(body))
    }

    fn call(&mut self, action: &str, input: &Value) -> Result<Result<Value, Refusal>, Failure> {
        let request = self.signed(action, input.to_string())?;
        let reply = self.http.send(request)?;
        let output: Value = serde_json::from_str(&reply.body).unwrap_or_default();
        if reply.status.is_success() {
            return Ok(Ok(output));
        }
        let kind = output["__type"].as_str().unwrap_or(reply.status.as_str());
        let code = excerpt(kind.rsplit('#').next().unwrap_or(kind), None);
        let message = output["message"]
            .as_str()
            .or_else(|| output["Message"].as_str());
        let token = self.keys.as_ref().and_then(Credentials::session_token);
        let message = excerpt(message.unwrap_or_default(), token);
        let reason = format!("{action}: {code}: {message}");
        if code != ALREADY_EXISTS && code != NOT_FOUND {
            // They may have been replaced.
            self.refresh_at = Instant::now();
        }
        Ok(Err(Refusal { code, reason }))
    }

    /// Creates the stream, and if so asked its group. Other containers may be doing the same.
    fn create(&mut self) -> Result<(), Failure> {
        let unless_present = |replied: Result<Value, Refusal>| match replied {
            Err(refusal) if refusal.code != ALREADY_EXISTS => Err(refusal),
            Ok(_) | Err(_) => Ok(()),
        };
        let group = json!({"logGroupName": self.options.group});
        let stream = json!({"logGroupName": self.options.group, "logStreamName": self.stream});
        match unless_present(self.call("CreateLogStream", &stream)?) {
            Err(refusal) if refusal.code == NOT_FOUND && self.options.create_group => {
                unless_present(self.call("CreateLogGroup", &group)?)?;
                Ok(unless_present(self.call("CreateLogStream", &stream)?)?)
            }
            created => Ok(created?),
        }
    }
}

impl Protocol for Client {
    fn policy(&self) -> Policy {
        Policy {
            linger: self.options.flush_interval,
            batch_lines: 10_000,
            buffer_lines: self.options.max_lines,
            ..Policy::default()
        }
    }

    fn check(&mut self) -> Result<(), Failure> {
        Source::of(&self.options, &self.environment).map(drop)
    }

    fn send(&mut self, lines: &[Line]) -> Result<(), Failure> {
        if !self.is_created {
            self.create()?;
            self.is_created = true;
        }
        let mut lines: Vec<&Line> = lines.iter().collect();
        lines.sort_by_key(|line| line.time);
        let event =
            |line: &Line| json!({"timestamp": line.time.0 / 1_000_000, "message": line.text});
        let input = json!({
            "logGroupName": self.options.group,
            "logStreamName": self.stream,
            "logEvents": lines.into_iter().map(event).collect::<Vec<_>>(),
        });
        let output = self.call("PutLogEvents", &input)?.inspect_err(|refusal| {
            // A stream that was deleted is created again.
            self.is_created = refusal.code != NOT_FOUND || !self.options.create_stream;
        })?;
        let rejected = output["rejectedLogEventsInfo"].as_object();
        if rejected.is_some_and(|ranges| !ranges.is_empty()) {
            let reason = "PutLogEvents: some events are too old or too new; check the node's clock";
            return Err(Failure::Final(reason.to_owned()));
        }
        Ok(())
    }

    fn admit(&mut self, line: Line, ready: &mut VecDeque<Line>) {
        self.joiner.push(line, ready);
    }

    fn release(&mut self, before: Timestamp, ready: &mut VecDeque<Line>) -> bool {
        self.joiner.release(before, ready)
    }
}
