//! Commands that move bytes into a container and out of it.

use std::fs;

use anyhow::Result;
use swarm_testkit::wait;

use super::{
    engine::{Engines, TIMEOUT},
    inputs::{self, BYTES, FILES},
    samples::Samples,
};

const LOG_LINES: usize = 500_000;
const LINE_BYTES: usize = 80;
/// Both keep the whole log.
const LOG_OPTIONS: &str = "--log-driver json-file --log-opt max-size=200m --log-opt max-file=1";

pub(super) fn copies(engines: &Engines, samples: &mut Samples) -> Result<()> {
    let (directory, bytes) = (engines.lab.directory(), samples.size.of(BYTES));
    let [one, many, copy] = ["one", "many", "copy"].map(|name| directory.join(name));
    inputs::one_file(&one, bytes, 0)?;
    inputs::small_files(&many, samples.size.of(FILES), 0)?;
    for client in engines.both() {
        client.run(&format!("run -d --name box {}", engines.image))?;
    }

    let zeros = format!(
        "exec box busybox dd if=/dev/zero bs=100000 count={} status=none",
        bytes / 100_000
    );
    for (_, client) in samples.turns(engines.clients()) {
        samples.time("exec, stdin", client.side, || {
            client.feeds(
                "exec -i box busybox dd of=/dev/null bs=1M status=none",
                &one.join("file"),
            )
        })?;
        samples.time("exec, stdout", client.side, || client.prints(&zeros, bytes))?;

        for (source, into, out_of) in [
            (&one, "cp of one file in", "cp of one file out"),
            (&many, "cp of many files in", "cp of many files out"),
        ] {
            for (name, line) in [
                (into, format!("cp -q {} box:/copy", source.display())),
                (out_of, format!("cp -q box:/copy {}", copy.display())),
            ] {
                inputs::flush(directory)?;
                samples.time(name, client.side, || client.run(&line))?;
            }
            client.run("exec box busybox rm -r /copy")?;
            fs::remove_dir_all(&copy)?;
        }
    }
    Ok(())
}

pub(super) fn logs(engines: &Engines, samples: &mut Samples) -> Result<()> {
    let (image, lines) = (&engines.image, samples.size.of(LOG_LINES));
    let line = "x".repeat(LINE_BYTES - 1);
    let write = format!("busybox yes {line} | busybox head -n {lines}");
    for (_, client) in samples.turns(engines.clients()) {
        client.run("rm -f box")?;
        samples.time("writing a log", client.side, || {
            client.run(&format!(
                "run -d --name box {LOG_OPTIONS} {image} -- {write}"
            ))?;
            client.run("wait box")
        })?;
        samples.time("logs", client.side, || {
            client.prints("logs box", lines * LINE_BYTES)
        })?;
    }
    samples.repeat("logs --tail", engines.clients(), |client| {
        client.prints("logs --tail 10 box", 10 * LINE_BYTES)
    })?;

    for client in engines.both() {
        let script = format!("{write}; echo end; exec sleep 9999");
        client.run(&format!(
            "service create -d --name talks {LOG_OPTIONS} {image} -- {script}"
        ))?;
        client.until_running(1)?;
        let tail = format!("logs --tail 1 {}", client.output("ps -q")?);
        wait::until_true("the last line", TIMEOUT, || {
            client.output(&tail).is_ok_and(|last| last == "end\n")
        })?;
    }
    for (_, client) in samples.turns(engines.clients()) {
        samples.time("service logs", client.side, || {
            client.prints("service logs talks", lines * LINE_BYTES)
        })?;
    }
    Ok(())
}
