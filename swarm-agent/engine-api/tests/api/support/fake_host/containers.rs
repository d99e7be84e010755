//! A fake of [`Containers`].

use async_trait::async_trait;
use axum::body::Bytes;
use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream},
};
use swarm_agent_engine_api::{
    AttachSession, Containers, ExecSession, FileStream, HostError, LogStream,
};
use swarm_api::{
    container::{
        Container,
        archive::{self, CopyOptions, PathChange, PathStat},
        attach::AttachOptions,
        exec::ExecCreate,
        stats::{ResourceUsage, Top},
    },
    logs::{LogLine, LogQuery, LogSource},
    system::events::Event,
};
use swarm_model::time::Timestamp;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{FakeHost, Result};

#[async_trait]
impl Containers for FakeHost {
    async fn containers(&self) -> Result<Vec<Container>> {
        let state = self.0.lock();
        if state.containers_fail {
            return Err(HostError::Failed {
                what: "cannot list containers".to_owned(),
                reason: "connection refused".to_owned(),
            });
        }
        Ok(state.containers())
    }

    async fn container(&self, reference: &str) -> Result<Container> {
        Ok(swarm_api::container::find(&self.containers().await?, reference)?.clone())
    }

    async fn container_logs(&self, id: &str, query: LogQuery) -> Result<LogStream> {
        self.record(format!("logs of {} follow={}", &id[..12], query.follow));
        let own = |line: &LogLine| LogLine {
            origin: None,
            ..line.clone()
        };
        let log = self.0.lock().log.clone();
        let lines: Vec<_> = log
            .iter()
            .filter(|line| query.wants(line.source, line.timestamp))
            .map(own)
            .collect();
        Ok(stream::iter(lines).map(Ok).boxed())
    }

    /// Containers use a quarter of their memory, and one more second of CPU time with every sample.
    async fn container_stats(&self, _id: &str) -> Result<ResourceUsage> {
        let mut world = self.0.lock();
        world.samples += 1;
        let mut usage = ResourceUsage::default();
        usage.cpu.cpu_usage.total_usage = world.samples * 1_000_000_000;
        usage.cpu.system_cpu_usage = world.samples * 4_000_000_000;
        usage.cpu.online_cpus = 2;
        usage.memory.usage = 1 << 20;
        usage.memory.limit = 4 << 20;
        usage.pids.current = 7;
        Ok(usage)
    }

    async fn top(&self, _id: &str, arguments: &str) -> Result<Top> {
        let printed = format!("PID COMMAND\n4711 ps {arguments}\n1 init\n");
        Ok(Top::from_ps(&printed, &[4711]).unwrap())
    }

    /// Commands print themselves, then their input.
    async fn exec(&self, _id: &str, request: ExecCreate) -> Result<ExecSession> {
        if request.cmd[0] == "nosuch" {
            return Err(HostError::CannotExecute {
                code: 127,
                reason:
                    "OCI runtime exec failed: exec: \"nosuch\": executable file not found in $PATH"
                        .to_owned(),
            });
        }
        let (sender, receiver) = mpsc::channel::<Bytes>(8);
        let words = Bytes::from(format!("{}\n", request.cmd.join(" ")));
        let printed = stream::iter([(LogSource::Stdout, words)]);
        let input = request.attach_stdin.then_some(sender);
        let echo = ReceiverStream::new(receiver).map(|bytes| (LogSource::Stderr, bytes));
        // The command `resize` also prints new sizes, and ends when it has printed twice.
        let (resize, sizes) = mpsc::channel::<[u16; 2]>(8);
        let sizes = ReceiverStream::new(sizes).map(|size| Bytes::from(format!("{size:?}")));
        let sizes = sizes.map(|bytes| (LogSource::Stdout, bytes));
        let is_resized = request.cmd[0] == "resize";
        let output = if is_resized {
            stream::select(echo, sizes).take(2).boxed()
        } else {
            printed.chain(echo).boxed()
        };
        Ok(ExecSession {
            pid: 4712,
            detach: None,
            output,
            exit: std::future::ready(Some(3)).boxed(),
            input,
            resize: is_resized.then_some(resize),
        })
    }

    /// Containers greet on both streams, then print their input.
    async fn attach(&self, _id: &str, options: &AttachOptions) -> Result<AttachSession> {
        let (sender, receiver) = mpsc::channel::<Bytes>(8);
        let greeting = [(LogSource::Stdout, "out"), (LogSource::Stderr, "err")];
        let greeting = stream::iter(greeting.map(|(source, text)| (source, Bytes::from(text))));
        let echo = ReceiverStream::new(receiver).map(|bytes| (LogSource::Stdout, bytes));
        Ok(AttachSession {
            output: greeting.chain(echo).boxed(),
            input: options.stdin.then_some(sender),
            closes_stdin: true,
        })
    }

    async fn resize(&self, id: &str, size: [u16; 2]) -> Result<()> {
        self.record(format!("resize {} {size:?}", &id[..12]));
        Ok(())
    }

    /// Every container has one file.
    async fn path_stat(&self, container: &Container, path: &str) -> Result<PathStat> {
        match path {
            "/etc/hosts" => Ok(PathStat::new(
                path,
                9,
                0o100_644,
                Timestamp(1),
                String::new(),
            )),
            "/" | "/tmp" => Ok(PathStat::new(
                path,
                0,
                0o040_755,
                Timestamp(1),
                String::new(),
            )),
            _ => Err(archive::no_such_path(path, container).into()),
        }
    }

    async fn read_archive(
        &self,
        container: &Container,
        path: &str,
    ) -> Result<(PathStat, FileStream)> {
        let stat = self.path_stat(container, path).await?;
        let content = stream::iter([Ok(Bytes::from("an archive"))]);
        Ok((stat, content.boxed()))
    }

    async fn export(&self, container: &Container) -> Result<FileStream> {
        Ok(self.read_archive(container, "/").await?.1)
    }

    async fn write_archive(
        &self,
        _container: &Container,
        directory: &str,
        mut archive: mpsc::Receiver<Bytes>,
        _options: CopyOptions,
    ) -> Result<()> {
        let mut received = 0;
        while let Some(chunk) = archive.recv().await {
            received += chunk.len();
        }
        self.record(format!("unpack {received} bytes into {directory}"));
        Ok(())
    }

    async fn changes(&self, _container: &Container) -> Result<Vec<PathChange>> {
        let path = "/tmp/new".to_owned();
        Ok(vec![PathChange { path, kind: 1 }])
    }

    fn events(&self) -> BoxStream<'static, Event> {
        stream::pending().boxed()
    }
}
