//! Collects this node's files for `status --bundle`. Logs are redacted before they leave the node,
//! because only here are the values of its secrets known.

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    process::{Output, Stdio},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use swarm_agent_core::redaction::Redactor;
use swarm_agent_executor::{Container, Executor, RegistryCredentials};
use swarm_executor_base::sys::own_binary;
use swarm_model::{
    agent_call::{DiagnosticFile, ReplyItem, Verification},
    assignments::Assignment,
};
use swarm_proto::client::ReplySender;
use tokio::{process::Command, task::spawn_blocking, time::timeout};

use crate::{
    config::Options, inspect::Inspector, logging, state::StateDir,
    worker::registry_auth::credentials,
};

/// Longer than `check` waits for containerd, and shorter than the bundle waits for a node.
const PART_TIMEOUT: Duration = Duration::from_secs(15);
/// The leader takes messages of 64 KiB from an agent.
const CHUNK_BYTES: usize = 32 * 1024;

/// All files, each with its text or the reason why it is missing.
pub(crate) async fn collect(
    options: &Options,
    executor: &dyn Executor,
    verify: impl Future<Output = anyhow::Result<Verification>>,
    max_log_bytes: u64,
) -> Vec<DiagnosticFile> {
    let (check, drops, verification, agent_log, containers) = tokio::join!(
        limited(check()),
        limited(drops(options.clone())),
        limited(verify),
        limited(agent_log()),
        limited(async { Ok(executor.list().await?) }),
    );
    let verification = verification.and_then(|it| Ok(serde_json::to_string_pretty(&it)?));
    let mut files = vec![
        file(DiagnosticFile::CHECK, check),
        file(DiagnosticFile::DROPS, drops),
        file(DiagnosticFile::VERIFY, verification),
    ];
    let containers = containers.unwrap_or_else(|error| {
        let consequence = "the logs may quote the environment of a standalone container";
        files.push(file("containers", Err(error.context(consequence))));
        Vec::new()
    });
    let options = options.clone();
    let logs = spawn_blocking(move || logs(&options, &containers, agent_log, max_log_bytes));
    match logs.await {
        Ok(logs) => files.extend(logs),
        Err(error) => files.push(file(DiagnosticFile::AGENT_LOG, Err(error.into()))),
    }
    files
}

pub(super) async fn send(files: Vec<DiagnosticFile>, reply: &ReplySender) -> anyhow::Result<()> {
    for file in files {
        let mut rest = file.text.as_str();
        loop {
            let (text, later) = rest.split_at(rest.floor_char_boundary(CHUNK_BYTES));
            let part = DiagnosticFile {
                name: file.name.clone(),
                text: text.to_owned(),
                error: file.error.clone(),
            };
            reply.send(&[ReplyItem::Diagnostic(part)]).await?;
            rest = later;
            if rest.is_empty() {
                break;
            }
        }
    }
    Ok(())
}

fn file(name: &str, content: anyhow::Result<String>) -> DiagnosticFile {
    DiagnosticFile::new(name, content.map_err(|error| format!("{error:#}")))
}

async fn limited<T>(part: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let result = timeout(PART_TIMEOUT, part).await;
    result.with_context(|| format!("no result within {PART_TIMEOUT:?}"))?
}

/// The standard output of a command, whatever its exit code. Fails if it has printed nothing.
async fn output_of(name: &str, command: &mut Command) -> anyhow::Result<Vec<u8>> {
    let ended = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let Output { stdout, stderr, .. } = ended.await.with_context(|| format!("running {name}"))?;
    let said = String::from_utf8_lossy(&stderr);
    ensure!(!stdout.is_empty(), "{name} printed nothing: {said:.500}");
    Ok(stdout)
}

/// The table of `swarm-agent check`, with this agent's options.
async fn check() -> anyhow::Result<String> {
    let mut command = Command::new(own_binary::path());
    command.arg("check").args(std::env::args_os().skip(1));
    let table = output_of("swarm-agent check", &mut command).await?;
    Ok(String::from_utf8(table)?)
}

async fn drops(options: Options) -> anyhow::Result<String> {
    let rows = spawn_blocking(move || Inspector::open(&options)?.drops()).await??;
    Ok(serde_json::to_string_pretty(&rows)?)
}

/// The journal also has the lines of earlier agents, and systemd's about their end.
async fn agent_log() -> anyhow::Result<Vec<u8>> {
    if !logging::goes_to_journal() {
        return Ok(logging::recent());
    }
    let mut command = Command::new("journalctl");
    command.args(["--unit=swarm-agent", "--lines=5000", "--quiet", "--all"]);
    command.args(["--output=short-iso-precise", "--utc", "--no-pager"]);
    output_of("journalctl", &mut command).await
}

fn logs(
    options: &Options,
    containers: &[Container],
    agent_log: anyhow::Result<Vec<u8>>,
    max_bytes: u64,
) -> Vec<DiagnosticFile> {
    let redactor = redactor(options, containers);
    let log = |name, bytes: anyhow::Result<Vec<u8>>| {
        let text = bytes.map(|bytes| redactor.redact(&last_lines(&bytes, max_bytes)));
        file(name, text)
    };
    let mut files = vec![log(DiagnosticFile::AGENT_LOG, agent_log)];
    match read_end(&options.state_dir.join("manager.log"), max_bytes) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        read => files.push(log(DiagnosticFile::MANAGER_LOG, read.map_err(Into::into))),
    }
    files
}

/// Reads one byte more than `max_bytes`, by which [`last_lines`] notices the cut.
fn read_end(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    let wanted = max_bytes.saturating_add(1);
    let start = file.metadata()?.len().saturating_sub(wanted);
    file.seek(SeekFrom::Start(start))?;
    file.take(wanted).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Keeps only whole lines: the rest of a password that was cut would not be recognised.
fn last_lines(log: &[u8], max_bytes: u64) -> String {
    let max_bytes = usize::try_from(max_bytes).unwrap_or(usize::MAX);
    if log.len() <= max_bytes {
        return String::from_utf8_lossy(log).into_owned();
    }
    let mut parts = log[log.len() - max_bytes - 1..].splitn(2, |byte| *byte == b'\n');
    let lines = String::from_utf8_lossy(parts.nth(1).unwrap_or_default());
    format!("[earlier lines exceed the size limit]\n{lines}")
}

/// The values of this node's tasks, also of those without a container, and of its containers.
fn redactor(options: &Options, containers: &[Container]) -> Redactor {
    let mut redactor = Redactor::default();
    let assigned = StateDir::at(&options.state_dir).assignments();
    for assignment in assigned.ok().flatten().unwrap_or_default().values() {
        let Assignment::Task(task) = assignment else {
            continue;
        };
        redactor.add_container(&task.spec.container, task.log_driver.as_ref());
        if let Some(
            RegistryCredentials::Password {
                password: value, ..
            }
            | RegistryCredentials::IdentityToken(value)
            | RegistryCredentials::AccessToken(value),
        ) = credentials(&task.spec.container.registry_auth)
        {
            redactor.add(&value);
        }
    }
    for container in containers {
        redactor.add_container(&container.spec, container.log_driver.as_ref());
    }
    for content in mounted_files(options).filter_map(|path| fs::read(path).ok()) {
        redactor.add(&String::from_utf8_lossy(&content));
    }
    redactor
}

/// The secrets and configs as the containers see them, with templates and drivers' values filled
/// in. The executor numbers them; the other entries are mount points of volumes.
fn mounted_files(options: &Options) -> impl Iterator<Item = PathBuf> {
    let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();
    entries(options.run_dir.join("containers/files"))
        .flat_map(move |container| entries(container.path()))
        .filter(|it| (it.file_name().as_encoded_bytes().iter()).all(u8::is_ascii_digit))
        .map(|it| it.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_log_is_cut_to_its_last_whole_lines() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "one\ntwo\nthree\n").unwrap();
        let note = "[earlier lines exceed the size limit]\n";
        for (max_bytes, expected) in [
            (14, "one\ntwo\nthree\n".to_owned()),
            (10, format!("{note}two\nthree\n")),
            (9, format!("{note}three\n")),
            (3, note.to_owned()),
        ] {
            let end = read_end(file.path(), max_bytes).unwrap();
            assert_eq!(last_lines(&end, max_bytes), expected);
        }
    }
}
