//! Splunk's HTTP Event Collector, with the events of Docker's driver.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use reqwest::header::{AUTHORIZATION, CONTENT_ENCODING};
use reqwest::{Method, RequestBuilder, StatusCode};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde::Serialize;
use serde_json::value::RawValue;
use swarm_executor_base::sys::random::random;
use swarm_executor_base::tls::{Verifier, pem};
use swarm_model::logs::driver::{Splunk, SplunkFormat};

use super::environment::Environment;
use super::http::{Http, excerpt};
use super::protocol::{Failure, Line, Policy, Protocol, hostname};
use crate::forward::Origin;
use crate::stream::{CONNECT_TIMEOUT, STALL_TIMEOUT};

pub(super) struct Client {
    options: Splunk,
    origin: Origin,
    host: String,
    http: Http,
}

#[derive(Serialize)]
struct Message<'a> {
    event: Event<'a>,
    time: String,
    host: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sourcetype: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<&'a str>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Event<'a> {
    Raw(String),
    Object {
        line: Text<'a>,
        source: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        tag: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        attrs: Option<&'a BTreeMap<String, String>>,
    },
}

#[derive(Serialize)]
#[serde(untagged)]
enum Text<'a> {
    Plain(&'a str),
    Json(&'a RawValue),
}

impl Client {
    pub(super) fn new(
        options: &Splunk,
        origin: &Origin,
        environment: &Environment,
    ) -> io::Result<Self> {
        let tls = tls(options, environment)?;
        Ok(Self {
            options: options.clone(),
            origin: origin.clone(),
            host: hostname(),
            http: Http::new(tls, environment.proxies(), STALL_TIMEOUT)?,
        })
    }

    /// `None` for a blank event, for which Splunk would reject the request.
    fn event<'a>(&'a self, line: &'a Line) -> Option<Event<'a>> {
        let tag = Some(self.origin.tag.as_str()).filter(|tag| !tag.is_empty());
        let attributes = &self.origin.attributes;
        let text = match self.options.format {
            SplunkFormat::Raw if line.text.trim().is_empty() => return None,
            SplunkFormat::Raw => {
                let mut words: Vec<String> = tag.into_iter().map(str::to_owned).collect();
                let attributes = attributes.iter();
                words.extend(attributes.map(|(name, value)| format!("{name}={value}")));
                words.push(line.text.clone());
                return Some(Event::Raw(words.join(" ")));
            }
            SplunkFormat::Inline => Text::Plain(&line.text),
            SplunkFormat::Json => {
                let plain = Text::Plain(&line.text);
                serde_json::from_str(&line.text).map_or(plain, Text::Json)
            }
        };
        Some(Event::Object {
            line: text,
            source: line.stream(),
            tag,
            attrs: (!attributes.is_empty()).then_some(attributes),
        })
    }

    /// The messages follow each other without a separator.
    fn body(&self, lines: &[Line]) -> io::Result<Vec<u8>> {
        let mut body = Vec::new();
        for line in lines {
            let Some(event) = self.event(line) else {
                continue;
            };
            let time = line.since_epoch();
            let message = Message {
                event,
                time: format!("{}.{:06}", time.as_secs(), time.subsec_micros()),
                host: &self.host,
                source: self.options.source.as_deref(),
                sourcetype: self.options.source_type.as_deref(),
                index: self.options.index.as_deref(),
            };
            serde_json::to_writer(&mut body, &message)?;
        }
        Ok(body)
    }

    fn request(&self, method: Method) -> RequestBuilder {
        let url = format!("{}/services/collector/event/1.0", self.options.url);
        self.http.request(method, &url)
    }

    fn exchange(&self, request: RequestBuilder) -> Result<(), Failure> {
        let reply = self.http.send(request)?;
        let text = excerpt(&reply.body, Some(&self.options.token));
        let reason = format!("{}: {text}", reply.status);
        let body: serde_json::Value = serde_json::from_str(&reply.body).unwrap_or_default();
        match (reply.status, body["code"].as_u64()) {
            (StatusCode::OK, _) => Ok(()),
            // These codes blame an event. The others blame a setting, such as the index.
            (StatusCode::BAD_REQUEST, Some(6 | 12 | 13 | 15))
            | (StatusCode::PAYLOAD_TOO_LARGE, _) => Err(Failure::Batch(reason)),
            _ => Err(Failure::Temporary(reason)),
        }
    }
}

fn tls(options: &Splunk, environment: &Environment) -> io::Result<ClientConfig> {
    let name = options
        .ca_name
        .clone()
        .map(ServerName::try_from)
        .transpose();
    let name = name.map_err(|error| io::Error::other(format!("splunk-caname: {error}")))?;
    let only = options
        .ca_path
        .as_ref()
        .map(pem::certificates)
        .transpose()?;
    let of_agent = environment.certificates()?;
    let verifier = match only {
        _ if options.skip_verify => Verifier::accepting_any(),
        Some(only) => Verifier::trusting_only(only).expecting(name),
        None => Verifier::trusting(of_agent).expecting(name),
    };
    Ok(verifier.client().with_no_client_auth())
}

/// A random UUID (RFC 9562 section 5.4).
fn uuid() -> io::Result<String> {
    let mut bytes = random::<16>()?;
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    let groups = [0..4, 4..6, 6..8, 8..10, 10..16];
    Ok(groups.map(|group| hex::encode(&bytes[group])).join("-"))
}

impl Protocol for Client {
    fn policy(&self) -> Policy {
        Policy {
            linger: Duration::from_secs(5),
            ..Policy::default()
        }
    }

    fn check(&mut self) -> Result<(), Failure> {
        if !self.options.is_required {
            return Ok(());
        }
        self.exchange(self.request(Method::OPTIONS).timeout(CONNECT_TIMEOUT))
    }

    fn send(&mut self, lines: &[Line]) -> Result<(), Failure> {
        let mut body = self.body(lines)?;
        if body.is_empty() {
            return Ok(());
        }
        let token = format!("Splunk {}", self.options.token);
        let mut request = self.request(Method::POST).header(AUTHORIZATION, token);
        if let Some(level) = self.options.gzip_level {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::new(level));
            encoder.write_all(&body)?;
            body = encoder.finish()?;
            request = request.header(CONTENT_ENCODING, "gzip");
        }
        if self.options.index_acknowledgment {
            request = request.header("X-Splunk-Request-Channel", uuid()?);
        }
        self.exchange(request.body(body))
    }
}
