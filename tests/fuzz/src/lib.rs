//! What must hold for any input of a parser, beside that it ends without a panic. Each function is
//! a fuzz target; those of private parsers are in `swarm_manager_cli::fuzz` and
//! `swarm_agent_plugin::fuzz`.

// The manager is a binary, which no crate can depend on.
#[path = "../../../swarm-manager/src/raft/storage/journal/record.rs"]
mod record;

use std::{
    fs, io,
    net::IpAddr,
    os::unix::fs::{MetadataExt as _, symlink},
};

use hickory_proto::op::Message;
use swarm_agent_net::dns::{
    self, Decision, NameTable, NetworkNames, Transport, etc_files::ResolvConf,
};
use swarm_api::{
    container::create::ContainerCreate, filters::Filters, swarm::service_spec::ServiceSpec,
};
use swarm_model::{constraint::Constraint, image_reference::ImageReference, spec_templates, types};

/// The bodies that create a service or a container, and the small languages of other requests. A
/// specification that was accepted is accepted again as `inspect` shows it, because updates send it
/// back.
pub fn api_request(input: &[u8]) {
    let read = |spec: ServiceSpec| {
        let id = |target: &str| Some((target.to_owned(), target.parse().ok()?));
        let networks = spec.network_targets().filter_map(id).collect();
        spec.into_core(&networks)
    };
    if let Ok(spec) = ServiceSpec::from_json(input).and_then(read) {
        let again = read(ServiceSpec::from_core(&spec, false));
        assert!(again.is_ok(), "{again:?}");
    }
    container_request(input);
    let text = String::from_utf8_lossy(input);
    drop(Filters::parse(Some(&text), &["name", "label"]));
    drop(text.parse::<Constraint>());
    drop(swarm_api::image::request::NewImage::imported(&[
        text.to_string()
    ]));
    drop(text.parse::<swarm_model::ca::JoinToken>());
    let _moment = swarm_api::json::parse_timestamp(&text);
}

/// The body of `POST /containers/create`. The agent stores it, and must read the same from that.
fn container_request(input: &[u8]) {
    let Ok(mut request) = swarm_api::json::parse::<ContainerCreate>(input) else {
        return;
    };
    let stored = serde_json::to_vec(&request).unwrap_or_default();
    assert_eq!(
        serde_json::from_slice(&stored).ok().as_ref(),
        Some(&request)
    );
    let update = request.host_config.clone();
    if request.definition().is_ok() && request.update(&update).is_ok() {
        assert!(request.definition().is_ok());
    }
}

/// The stream that copies a volume, as it is and as the frames of one batch. Nothing beside the
/// destination changes, although links lead there.
pub fn copier(input: &[u8]) {
    let length = u32::try_from(input.len()).unwrap_or(0).to_le_bytes();
    for stream in [input, &[&length, input].concat()] {
        let checked = receive_beside_a_file(stream);
        assert!(checked.is_ok(), "{checked:?}");
    }
}

fn receive_beside_a_file(mut stream: &[u8]) -> io::Result<()> {
    let top = tempfile::tempdir()?;
    let [destination, outside] = ["destination", "outside"].map(|name| top.path().join(name));
    fs::create_dir(&destination)?;
    fs::write(&outside, "of the host")?;
    symlink("..", destination.join("a"))?;
    symlink("../outside", destination.join("b"))?;
    let facts = || -> io::Result<_> {
        let it = fs::symlink_metadata(&outside)?;
        let inode = (it.mode(), it.uid(), it.nlink(), it.ctime(), it.ctime_nsec());
        Ok((inode, fs::read(&outside)?, fs::read_dir(&top)?.count()))
    };
    let before = facts()?;
    drop(swarm_agent_copier::receive(
        &destination,
        &mut stream,
        &mut |_| Ok(()),
    ));
    assert_eq!(facts()?, before);
    Ok(())
}

/// A task's DNS message, a name server's, and the host's resolv.conf. A reply fits a datagram and belongs to the
/// query.
pub fn dns(input: &[u8]) {
    let mut network = NetworkNames {
        network: "net".to_owned(),
        ..NetworkNames::default()
    };
    network.insert("web", (0..100).map(|host| IpAddr::from([10, 0, 0, host])));
    network.reverse = [([10, 0, 0, 1].into(), "web.1.x.net".to_owned())].into();
    let names = NameTable {
        networks: vec![network],
        ..NameTable::default()
    };
    if let Decision::Reply(reply) = dns::decide(input, &names, 0, Transport::Udp) {
        assert!(reply.len() <= 1232, "{} bytes", reply.len());
        assert_eq!(reply[..2], input[..2]);
        assert!(Message::from_vec(&reply).is_ok());
    }
    let asked = Message::from_vec(input).ok();
    if let Some(query) = asked.as_ref().and_then(|it| it.queries.first()) {
        assert!(dns::found(input, query.name()).addresses.len() <= input.len());
    }
    let written = ResolvConf::parse(&String::from_utf8_lossy(input)).to_string();
    assert_eq!(ResolvConf::parse(&written).to_string(), written);
}

/// Both ways to write a reference name the same image.
pub fn image_reference(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    drop(ImageReference::as_written(&text));
    if let Ok(reference) = ImageReference::parse(&text) {
        for written in [reference.to_string(), reference.familiar()] {
            assert_eq!(ImageReference::parse(&written).as_ref(), Ok(&reference));
        }
    }
}

/// A record of the Raft journal, as it is and behind a correct checksum.
pub fn journal(input: &[u8]) {
    for bytes in [input, &record::frame(7, input)] {
        if let Some((epoch, entries)) = record::parse(bytes) {
            let again = record::parse(&record::encode(epoch, &entries));
            assert_eq!(again, Some((epoch, entries)));
        }
    }
}

/// A template in a service's environment, and as the content of a config.
pub fn template(input: &[u8]) {
    let mut spec = types::ServiceSpec::replicated("web", "web:1", 1);
    spec.annotations.labels = [("a".to_owned(), "b c".to_owned())].into();
    let text = String::from_utf8_lossy(input);
    spec.task.container.env = vec![format!("A={text}")];
    let expanded = spec_templates::example(&spec);
    if !text.contains("{{") {
        assert_eq!(expanded, Ok(spec.task.container));
    }
    drop(spec_templates::check_file(&input.to_vec().into()));
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_seeds_and_all_their_prefixes_pass() {
        let targets = [
            ("api_request", api_request as fn(&[u8])),
            ("copier", copier),
            ("dns", dns),
            ("image_reference", image_reference),
            ("journal", journal),
            ("template", template),
        ];
        for (name, target) in targets {
            for seed in fs::read_dir(Path::new("seeds").join(name)).unwrap() {
                let seed = fs::read(seed.unwrap().path()).unwrap();
                (0..=seed.len()).for_each(|length| target(&seed[..length]));
            }
        }
    }
}
