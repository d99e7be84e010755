//! A proxy in front of the lab's registry, with the faults that real registries have.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Condvar, Mutex, MutexGuard},
    thread,
    time::Duration,
};

use super::{
    Lab,
    image::{self, Start},
};
use crate::netns::Netns;

/// The bytes of a response that are sent at a time. Only layers have more.
const CHUNK: u64 = 1 << 18;
const NO_PANIC: &str = "no thread panics with the lock";

/// The behaviour of a [`RegistryProxy`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RegistryFault {
    #[default]
    None,
    /// Requests for manifests get no response.
    Hung,
    /// Requests get a 429 with `Retry-After: 60`.
    RateLimited,
    /// Blobs are not found.
    MissingBlobs,
    /// Layers stop after their first bytes.
    Stalled,
    /// Layers arrive at 10 MiB/s.
    Slow,
    /// Only these Basic credentials, in base64, are valid. Others have expired, as ECR's tokens do.
    OnlyToken(&'static str),
}

#[derive(Debug, Default)]
struct SharedFault {
    fault: Mutex<RegistryFault>,
    changed: Condvar,
}

/// The proxy. It runs on the lab's switch until it is dropped.
#[derive(Debug)]
pub struct RegistryProxy {
    address: SocketAddr,
    netns: Netns,
    shared: Arc<SharedFault>,
}

impl RegistryProxy {
    /// Starts it, and lets the agents that are started later use it.
    pub fn start(lab: &mut Lab) -> anyhow::Result<Self> {
        let (netns, registry): (_, SocketAddr) = (lab.switch(), lab.registry().parse()?);
        let listener = netns.run(|| Ok(TcpListener::bind((registry.ip(), 0))?))?;
        let (address, shared) = (listener.local_addr()?, Arc::<SharedFault>::default());
        for host in lab.hosts_mut() {
            host.add_option(&format!("--insecure-registry={address}"));
        }
        let owner = Arc::downgrade(&shared);
        netns.spawn(move || {
            while let (Ok((client, _)), Some(shared)) = (listener.accept(), owner.upgrade()) {
                thread::spawn(move || shared.serve(&client, registry));
            }
            Ok(())
        });
        Ok(Self {
            address,
            netns,
            shared,
        })
    }

    pub fn set(&self, fault: RegistryFault) {
        *self.shared.lock() = fault;
        self.shared.changed.notify_all();
    }

    /// Pushes the page-serving image with so many random bytes, and returns its name at the proxy.
    pub fn push(&self, lab: &Lab, tag: &str, bytes: u64) -> anyhow::Result<String> {
        let root = lab.directory().join("padded");
        std::fs::create_dir(&root)?;
        io::copy(
            &mut File::open("/dev/urandom")?.take(bytes),
            &mut File::create(root.join("padding"))?,
        )?;
        let start = Start {
            command: &["/bin/start"],
            environment: &["PATH=/bin"],
            user: "",
        };
        lab.push(&format!("padded:{tag}"), &image::web(&root)?, &start)?;
        std::fs::remove_dir_all(root)?;
        Ok(format!("{}/padded:{tag}", self.address))
    }
}

impl Drop for RegistryProxy {
    fn drop(&mut self) {
        self.set(RegistryFault::None);
        // The listener ends at its first connection without an owner.
        self.shared = Arc::default();
        drop(self.netns.run(|| {
            Ok(TcpStream::connect_timeout(
                &self.address,
                Duration::from_secs(1),
            )?)
        }));
    }
}

impl SharedFault {
    fn lock(&self) -> MutexGuard<'_, RegistryFault> {
        self.fault.lock().expect(NO_PANIC)
    }

    /// Waits while the proxy has this fault, at most for `limit`.
    fn pause(&self, fault: RegistryFault, limit: Duration) {
        drop(
            self.changed
                .wait_timeout_while(self.lock(), limit, |it| *it == fault),
        );
    }

    /// Serves one GET or HEAD.
    fn serve(&self, mut client: &TcpStream, registry: SocketAddr) -> io::Result<()> {
        let mut reader = BufReader::new(client);
        let is_http = reader
            .fill_buf()?
            .first()
            .is_some_and(u8::is_ascii_uppercase);
        let mut head = String::new();
        while is_http && reader.read_line(&mut head)? > 2 {}
        let refusal = refusal(*self.lock(), &head);
        if let Some(status) = refusal {
            let response =
                format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
            return client.write_all(response.as_bytes());
        }
        if head.contains("/manifests/") {
            self.pause(RegistryFault::Hung, Duration::from_hours(1));
        }
        let mut upstream = TcpStream::connect(registry)?;
        write!(upstream, "{}\r\nConnection: close\r\n\r\n", head.trim_end())?;
        while io::copy(&mut (&upstream).take(CHUNK), &mut client)? == CHUNK {
            self.pause(RegistryFault::Stalled, Duration::from_hours(1));
            self.pause(RegistryFault::Slow, Duration::from_millis(25));
        }
        Ok(())
    }
}

/// The status and the headers with which a request is refused.
fn refusal(fault: RegistryFault, head: &str) -> Option<&'static str> {
    match fault {
        _ if head.is_empty() => Some("400 Bad Request"),
        RegistryFault::RateLimited => Some("429 Too Many Requests\r\nRetry-After: 60"),
        RegistryFault::MissingBlobs => head.contains("/blobs/").then_some("404 Not Found"),
        RegistryFault::OnlyToken(_) if !head.contains(": Basic ") => {
            Some("401 Unauthorized\r\nWWW-Authenticate: Basic realm=\"lab\"")
        }
        RegistryFault::OnlyToken(valid) => (!head.contains(valid)).then_some("403 Forbidden"),
        RegistryFault::None
        | RegistryFault::Hung
        | RegistryFault::Stalled
        | RegistryFault::Slow => None,
    }
}
