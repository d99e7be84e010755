//! Commands that read and write images. We sync an image to the disk, and dockerd does not. Its push
//! compresses the layers, and ours sends them as they are stored.

use anyhow::Result;

use super::{
    engine::{Client, Engines, Side},
    inputs::{self, BYTES},
    samples::{Goal, Samples},
};

/// Each turn has new images, so that neither an engine nor the registry has any of their layers.
pub(super) fn transfers(engines: &Engines, samples: &mut Samples) -> Result<()> {
    let (directory, size) = (engines.lab.directory(), samples.size);
    let image = |seed: u64| -> Result<(String, String)> {
        let name = format!("{}/image{seed}:latest", engines.lab.registry());
        let path = inputs::image(directory, &name, size, seed)?;
        Ok((format!("load -q -i {}", path.display()), name))
    };
    let peer = Client::of(&engines.lab, Side::Peer);

    for (turn, (_, client)) in (0..).zip(samples.turns(engines.clients())) {
        let (load, name) = image(2 * turn)?;
        inputs::flush(directory)?;
        samples.time(Goal::new("load", 2.0), client.side, || client.run(&load))?;
        inputs::flush(directory)?;
        let save = format!("save {name}");
        samples.time("save", client.side, || {
            client.prints(&save, size.of(BYTES) / 2)
        })?;
        samples.time("push", client.side, || {
            client.run(&format!("push -q {name}"))
        })?;
        client.run(&format!("rmi {name}"))?;

        // Every side pulls layers that dockerd has compressed.
        let (load, name) = image(2 * turn + 1)?;
        for line in [load, format!("push -q {name}"), format!("rmi {name}")] {
            peer.run(&line)?;
        }
        inputs::flush(directory)?;
        let pull = format!("pull -q {name}");
        samples.time(Goal::new("pull", 2.0), client.side, || client.run(&pull))?;
        samples.time("rmi", client.side, || client.run(&format!("rmi {name}")))?;
    }
    Ok(())
}

pub(super) fn layers(engines: &Engines, samples: &mut Samples) -> Result<()> {
    let (directory, size) = (engines.lab.directory(), samples.size);
    let path = inputs::image(directory, "base:latest", size, 0)?;
    for client in engines.both() {
        client.run(&format!("load -q -i {}", path.display()))?;
        client.run("run -d --name box base")?;
    }
    for (_, client) in samples.turns(engines.clients()) {
        samples.time("export", client.side, || {
            client.prints("export box", size.of(BYTES))
        })?;
    }

    for (goal, change) in [
        (Goal::new("commit of one file", 0.5), "true"),
        (
            Goal::from("commit of many files"),
            "busybox cp -a /opt/1 /opt/4 /tmp",
        ),
    ] {
        for client in engines.both() {
            client.run(&format!("exec box -- {change}"))?;
        }
        for (turn, (_, client)) in samples.turns(engines.clients()).into_iter().enumerate() {
            // No turn finds the layer of an earlier one.
            client.run(&format!("exec box -- echo {turn} >/new"))?;
            inputs::flush(directory)?;
            samples.time(goal, client.side, || client.run("commit box committed"))?;
            client.run("rmi committed")?;
        }
    }
    Ok(())
}
