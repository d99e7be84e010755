//! Passes the lines of a container on to the host's journal or to a syslog server. They are written
//! to files as well, so a server that is down or too slow costs no line of `service logs` and never
//! stops a container.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use swarm_executor_base::sys::time;
use swarm_executor_base::{Error, Timestamp};
use swarm_model::logs::driver::{LogPlan, LogTarget, SyslogFormat};
use swarm_model::types::LogDriver;

use super::connection::{Connection, IO_TIMEOUT};
use super::{LogSource, tls};

const JOURNAL: &str = "/run/systemd/journal/socket";
const SYSLOG: &str = "/dev/log";
/// Severities of syslog (RFC 5424 section 6.2.1), which the journal has too.
const ERROR: u8 = 3;
const INFORMATIONAL: u8 = 6;

/// Refuses a log driver that does not exist, or that this host cannot serve.
pub fn check_logger(driver: Option<&LogDriver>) -> Result<(), Error> {
    let (path, reason) = match LogPlan::of(driver)?.target {
        LogTarget::Files | LogTarget::Collector(_) | LogTarget::Plugin(_) | LogTarget::Discard => {
            return Ok(());
        }
        LogTarget::Journald => (
            PathBuf::from(JOURNAL),
            "journald is not enabled on this host",
        ),
        LogTarget::Syslog {
            tls: Some(files), ..
        } => {
            let reason = tls::config(&files).err().map(|error| error.to_string());
            return reason.map_or(Ok(()), |reason| Err(Error::Logger { reason }));
        }
        LogTarget::Syslog { address, .. } => {
            let stream = address.strip_prefix("unix://").map(PathBuf::from);
            match stream.or_else(|| local_server(&address)) {
                Some(path) => (path, "Unix syslog delivery error"),
                None => return Ok(()),
            }
        }
    };
    if path.exists() {
        Ok(())
    } else {
        let reason = reason.to_owned();
        Err(Error::Logger { reason })
    }
}

/// The datagram socket of a syslog server on this host; `None` for a server that needs a
/// connection.
fn local_server(address: &str) -> Option<PathBuf> {
    if address.is_empty() {
        return Some(PathBuf::from(SYSLOG));
    }
    address.strip_prefix("unixgram://").map(PathBuf::from)
}

/// What is sent about the container with each of its lines.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Origin {
    pub id: String,
    pub name: String,
    pub image: String,
    pub tag: String,
    pub attributes: BTreeMap<String, String>,
    /// An agent of release 0.3.0 names none of these three.
    #[serde(default)]
    pub image_id: String,
    #[serde(default)]
    pub command: String,
    #[serde(default)]
    pub created_at: Timestamp,
}

/// The connection to the server.
#[derive(Debug)]
pub(crate) struct Forward {
    server: Server,
    form: Form,
    /// Whether the server took the last line in time.
    is_blocking: bool,
    /// Whether the server has not taken the last line.
    pub(crate) has_lost_line: bool,
}

#[derive(Debug)]
enum Server {
    /// Named with every line, so that a restarted server gets them too.
    Local(UnixDatagram, PathBuf),
    Connected(Connection),
}

#[derive(Debug)]
enum Form {
    /// The fields that all entries have.
    Journal(Vec<u8>),
    Syslog(Syslog),
}

#[derive(Debug)]
struct Syslog {
    facility: u8,
    format: SyslogFormat,
    address: String,
    host: String,
    tag: String,
}

impl Forward {
    /// `None` for the drivers other than `journald` and `syslog`.
    pub(crate) fn open(target: &LogTarget, origin: &Origin) -> io::Result<Option<Self>> {
        Self::open_with(Path::new(JOURNAL), target, origin)
    }

    fn open_with(journal: &Path, target: &LogTarget, origin: &Origin) -> io::Result<Option<Self>> {
        let (server, form) = match target {
            LogTarget::Files
            | LogTarget::Collector(_)
            | LogTarget::Plugin(_)
            | LogTarget::Discard => return Ok(None),
            LogTarget::Journald => {
                let mut fields = Vec::new();
                for (name, value) in journal_fields(origin) {
                    add_field(&mut fields, &name, value.as_bytes());
                }
                (Server::local(journal)?, Form::Journal(fields))
            }
            LogTarget::Syslog {
                address,
                facility,
                format,
                tls,
            } => {
                let server = match local_server(address) {
                    Some(path) => Server::local(&path)?,
                    None => Server::Connected(Connection::to(address, tls.clone())),
                };
                let form = Syslog {
                    facility: *facility,
                    format: *format,
                    address: address.clone(),
                    host: nix::unistd::gethostname()?.to_string_lossy().into_owned(),
                    tag: origin.tag.clone(),
                };
                (server, Form::Syslog(form))
            }
        };
        Ok(Some(Self {
            server,
            form,
            is_blocking: true,
            has_lost_line: false,
        }))
    }

    /// Sends a line, which may be lost. Returns a warning for the container's own log, if there is
    /// one.
    pub(crate) fn send(
        &mut self,
        source: LogSource,
        time: Timestamp,
        text: &[u8],
    ) -> Option<String> {
        let text = text.strip_suffix(b"\n").unwrap_or(text);
        let bytes = self.form.entry(source, time, text);
        let taken = match &mut self.server {
            Server::Local(socket, path) => socket.send_to(&bytes, path),
            Server::Connected(connection) => {
                let warning = connection.send(&bytes);
                self.has_lost_line = !connection.is_open();
                return warning;
            }
        };
        self.has_lost_line = taken.is_err();
        let late = matches!(&taken, Err(error) if error.kind() == io::ErrorKind::WouldBlock);
        if let Server::Local(socket, _) = &self.server
            && self.is_blocking == late
            && socket.set_nonblocking(late).is_ok()
        {
            self.is_blocking = !late;
        }
        None
    }
}

impl Server {
    fn local(path: &Path) -> io::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(IO_TIMEOUT))?;
        Ok(Self::Local(socket, path.to_owned()))
    }
}

impl Form {
    fn entry(&self, source: LogSource, time: Timestamp, text: &[u8]) -> Vec<u8> {
        let severity = match source {
            LogSource::Stdout => INFORMATIONAL,
            LogSource::Stderr => ERROR,
        };
        match self {
            Self::Journal(fields) => {
                let mut entry = fields.clone();
                add_field(&mut entry, "PRIORITY", severity.to_string().as_bytes());
                let written = time::rfc3339(time);
                add_field(&mut entry, "SYSLOG_TIMESTAMP", written.as_bytes());
                add_field(&mut entry, "MESSAGE", text);
                entry
            }
            Self::Syslog(syslog) => {
                syslog.framed(&[syslog.head(severity, time).as_bytes(), text].concat())
            }
        }
    }
}

impl Syslog {
    /// What comes before the text. As in Docker, the tag is also the message's identifier of
    /// RFC 5424.
    fn head(&self, severity: u8, time: Timestamp) -> String {
        let Self { host, tag, .. } = self;
        let (priority, process) = (self.facility * 8 + severity, std::process::id());
        let new = |digits| {
            let written = time::rfc5424(time, digits);
            let (program, kind) = (word(tag, 48), word(tag, 32));
            format!("<{priority}>1 {written} {host} {program} {process} {kind} - ")
        };
        let old = |host: &str| {
            format!(
                "<{priority}>{} {host}{tag}[{process}]: ",
                time::rfc3164(time)
            )
        };
        match self.format {
            SyslogFormat::Unix => old(""),
            SyslogFormat::Rfc3164 => old(&format!("{host} ")),
            SyslogFormat::Rfc5424 => new(0),
            SyslogFormat::Rfc5424Micro => new(6),
        }
    }

    /// Marks the end of a message in a stream: by its length (RFC 5425 section 4.3), or by a
    /// newline (RFC 6587 section 3.4.2).
    fn framed(&self, message: &[u8]) -> Vec<u8> {
        let (scheme, _) = self.address.split_once("://").unwrap_or_default();
        match (scheme, self.format) {
            ("tcp+tls", SyslogFormat::Rfc5424 | SyslogFormat::Rfc5424Micro) => {
                [format!("{} ", message.len()).as_bytes(), message].concat()
            }
            ("tcp+tls" | "tcp" | "unix", _) => [message, b"\n"].concat(),
            (_, _) => message.to_vec(),
        }
    }
}

/// A field of the header of RFC 5424 (section 6): at most so many printable ASCII characters,
/// without spaces.
fn word(text: &str, length: usize) -> String {
    let printable = |letter: char| {
        if letter.is_ascii_graphic() {
            letter
        } else {
            '_'
        }
    };
    let text = if text.is_empty() { "-" } else { text };
    text.chars().map(printable).take(length).collect()
}

/// The fields of Docker's journald driver. Names of labels and variables are turned into such that
/// the journal takes.
fn journal_fields(origin: &Origin) -> Vec<(String, String)> {
    let short = origin.id.get(..12).unwrap_or(&origin.id);
    let own = [
        ("CONTAINER_ID", short),
        ("CONTAINER_ID_FULL", origin.id.as_str()),
        ("CONTAINER_NAME", origin.name.as_str()),
        ("CONTAINER_TAG", origin.tag.as_str()),
        ("IMAGE_NAME", origin.image.as_str()),
        ("SYSLOG_IDENTIFIER", origin.tag.as_str()),
    ];
    let own = own.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let of_user = origin.attributes.iter().map(|(name, value)| {
        let name = name.to_ascii_uppercase();
        let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        (name.trim_start_matches('_').to_owned(), value.clone())
    });
    own.into_iter()
        .chain(of_user.filter(|(name, _)| !name.is_empty()))
        .collect()
}

/// Adds a field in the journal's native form: `NAME=value`, or the value's length (64 bits, little
/// endian) before a value that has a newline.
fn add_field(entry: &mut Vec<u8>, name: &str, value: &[u8]) {
    entry.extend_from_slice(name.as_bytes());
    if value.contains(&b'\n') {
        entry.push(b'\n');
        entry.extend_from_slice(&(value.len() as u64).to_le_bytes());
    } else {
        entry.push(b'=');
    }
    entry.extend_from_slice(value);
    entry.push(b'\n');
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::thread::JoinHandle;

    use super::*;

    fn origin() -> Origin {
        Origin {
            id: "0123456789abcdef".to_owned(),
            name: "web.1.t".to_owned(),
            image: "nginx:1".to_owned(),
            tag: "web".to_owned(),
            attributes: [("_my.label".to_owned(), "a\nb".to_owned())].into(),
            ..Origin::default()
        }
    }

    #[test]
    fn journal_entries_have_dockers_fields() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let journal = UnixDatagram::bind(&path).unwrap();
        journal.set_nonblocking(true).unwrap();
        let forward = Forward::open_with(&path, &LogTarget::Journald, &origin());
        let mut forward = forward.unwrap().unwrap();
        forward.send(LogSource::Stderr, Timestamp(0), b"hello\n");
        let mut entry = vec![0; 1000];
        let length = journal.recv(&mut entry).unwrap();
        entry.truncate(length);
        let expected = b"CONTAINER_ID=0123456789ab\nCONTAINER_ID_FULL=0123456789abcdef\nCONTAINER_NAME=web.1.t\n\
            CONTAINER_TAG=web\nIMAGE_NAME=nginx:1\nSYSLOG_IDENTIFIER=web\nMY_LABEL\n\x03\0\0\0\0\0\0\0a\nb\n\
            PRIORITY=3\nSYSLOG_TIMESTAMP=1970-01-01T00:00:00Z\nMESSAGE=hello\n";
        assert_eq!(
            String::from_utf8_lossy(&entry),
            String::from_utf8_lossy(expected)
        );
    }

    #[test]
    fn syslog_gets_each_line_and_a_server_that_does_not_read_is_not_waited_for() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let server = UnixDatagram::bind(&path).unwrap();
        let target = LogTarget::Syslog {
            address: format!("unixgram://{}", path.display()),
            facility: 3,
            format: SyslogFormat::Unix,
            tls: None,
        };
        let mut forward = Forward::open(&target, &origin()).unwrap().unwrap();
        forward.send(LogSource::Stdout, Timestamp(0), b"hello\n");
        let mut buffer = [0; 200];
        let length = server.recv(&mut buffer).unwrap();
        let text = String::from_utf8_lossy(&buffer[..length]).into_owned();
        assert!(text.starts_with("<30>"), "{text}");
        let end = format!(" web[{}]: hello", std::process::id());
        assert!(text.ends_with(&end), "{text}");

        // The socket's queue is bounded, and it has no reader any more.
        while forward.is_blocking {
            forward.send(LogSource::Stdout, Timestamp(0), b"more\n");
        }
        for _ in 0..100 {
            forward.send(LogSource::Stdout, Timestamp(0), b"more\n");
        }
        let Server::Local(socket, _) = &forward.server else {
            panic!("a local server");
        };
        let flags = rustix::fs::fcntl_getfl(socket).unwrap();
        assert!(flags.contains(rustix::fs::OFlags::NONBLOCK), "lines wait");
        server.recv(&mut buffer).unwrap();
        forward.send(LogSource::Stdout, Timestamp(0), b"again\n");
        assert!(forward.is_blocking, "it reads again");
    }

    #[test]
    fn a_server_that_is_not_there_is_an_error_of_the_container() {
        let driver = |address: &str| LogDriver {
            name: "syslog".to_owned(),
            options: [("syslog-address".to_owned(), address.to_owned())].into(),
        };
        let missing = check_logger(Some(&driver("unixgram:///no/such/socket")));
        assert_eq!(
            missing.unwrap_err().to_string(),
            "failed to initialize logging driver: Unix syslog delivery error"
        );
        assert!(check_logger(Some(&driver("udp://192.0.2.1"))).is_ok());
        assert!(check_logger(None).is_ok());
        let mut secure = driver("tcp+tls://192.0.2.1");
        let option = "syslog-tls-ca-cert".to_owned();
        secure.options.insert(option, "/no/ca.pem".to_owned());
        let missing = check_logger(Some(&secure)).unwrap_err().to_string();
        assert!(missing.contains("/no/ca.pem cannot be used"), "{missing}");
    }

    /// The connection to a server that has a certificate for `name` and demands the same one. The
    /// client has it in these `files`. The thread returns what the server has read.
    fn to_tls_server(
        name: &str,
        format: &str,
        files: &[&str],
    ) -> (Forward, JoinHandle<io::Result<String>>) {
        let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        let pem = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&pem, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("tcp+tls://{}", listener.local_addr().unwrap());
        let files = files.iter().map(|file| {
            let value = match *file {
                "skip-verify" => "true".to_owned(),
                _ => pem.path().display().to_string(),
            };
            (format!("syslog-tls-{file}"), value)
        });
        let others = [
            ("syslog-address".to_owned(), address),
            ("syslog-format".to_owned(), format.to_owned()),
        ];
        let driver = LogDriver {
            name: "syslog".to_owned(),
            options: files.chain(others).collect(),
        };
        let server = std::thread::spawn(move || {
            let _kept = pem;
            let session = rustls::ServerConnection::new(server_config(&made)).unwrap();
            io::read_to_string(rustls::StreamOwned::new(session, listener.accept()?.0))
        });
        let target = LogPlan::of(Some(&driver)).unwrap().target;
        (Forward::open(&target, &origin()).unwrap().unwrap(), server)
    }

    /// Sends two lines, and returns what the server has read.
    fn over_tls(name: &str, format: &str) -> io::Result<String> {
        let (mut forward, server) = to_tls_server(name, format, &["ca-cert", "cert", "key"]);
        forward.send(LogSource::Stdout, Timestamp(1_500_000), b"one\n");
        forward.send(LogSource::Stderr, Timestamp(1_500_000), b"two\n");
        drop(forward);
        server.join().unwrap()
    }

    #[test]
    fn a_server_that_refuses_the_client_is_reported_once() {
        let (mut forward, server) = to_tls_server("127.0.0.1", "", &["ca-cert"]);
        let mut send = || forward.send(LogSource::Stdout, Timestamp(0), b"one\n");
        let first = send();
        server.join().unwrap().unwrap_err();
        let complaints: Vec<String> = [first, send(), send()].into_iter().flatten().collect();
        assert_eq!(complaints.len(), 1, "{complaints:?}");
        let expected = "log lines do not reach the syslog server tcp+tls://127.0.0.1:";
        assert!(complaints[0].starts_with(expected), "{complaints:?}");
    }

    #[test]
    fn any_server_is_accepted_if_so_asked() {
        let options = ["skip-verify", "cert", "key"];
        let (mut forward, server) = to_tls_server("other.example", "", &options);
        forward.send(LogSource::Stdout, Timestamp(0), b"one\n");
        drop(forward);
        assert!(server.join().unwrap().unwrap().ends_with(": one\n"));
    }

    #[test]
    fn tags_cannot_shift_the_fields_of_a_header() {
        assert_eq!(
            [word("my app\n", 9), word("abc", 2), word("", 9)],
            ["my_app_", "ab", "-"]
        );
    }

    fn server_config(made: &rcgen::CertifiedKey<rcgen::KeyPair>) -> Arc<rustls::ServerConfig> {
        let provider = Arc::new(swarm_http::crypto_provider());
        let mut roots = rustls::RootCertStore::empty();
        roots.add(made.cert.der().clone()).unwrap();
        let clients = rustls::server::WebPkiClientVerifier::builder_with_provider(
            roots.into(),
            Arc::clone(&provider),
        );
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(clients.build().unwrap());
        let key = made.signing_key.serialize_der().try_into().unwrap();
        Arc::new(
            config
                .with_single_cert(vec![made.cert.der().clone()], key)
                .unwrap(),
        )
    }

    #[test]
    fn syslog_over_tls_reaches_only_the_server_that_was_named() {
        let host = nix::unistd::gethostname().unwrap().into_string().unwrap();
        let process = std::process::id();
        let entry = |priority, text| {
            let entry = format!(
                "<{priority}>1 1970-01-01T00:00:00.001500Z {host} web {process} web - {text}"
            );
            format!("{} {entry}", entry.len())
        };
        let read = over_tls("127.0.0.1", "rfc5424micro").unwrap();
        assert_eq!(read, entry(30, "one") + &entry(27, "two"));
        let read = over_tls("127.0.0.1", "rfc3164").unwrap();
        assert!(
            read.ends_with(&format!(" {host} web[{process}]: two\n")),
            "{read}"
        );
        let refused = over_tls("other.example", "").unwrap_err().to_string();
        assert!(refused.contains("BadCertificate"), "{refused}");
    }
}
