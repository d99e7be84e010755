//! Clients ask an engine for the exporter `moby`, which only dockerd has. It becomes BuildKit's
//! `image`, with the options that make the result a local image.
//!
//! In protobuf, a field that is appended to a message replaces an earlier value, and so does an
//! entry of a map. So all that we do not know stays as it is.

use bytes::Bytes;
use prost::{
    DecodeError, Message as _,
    encoding::{DecodeContext, decode_key, skip_field},
};
use swarm_api::build::request::parse_tag;
use swarm_go::value::{boolean, list};
use swarm_model::image_reference::ImageReference;
use tonic::Status;

use crate::grpc::{
    decode, encode,
    messages::{Attributes, Exporter, SolveRequest},
};

/// The exporter of local images.
pub(crate) const MOBY: &str = "moby";
/// The field number of [`SolveRequest::exporters`].
const EXPORTERS: u32 = 13;

/// A request that any BuildKit understands.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Rewritten {
    pub(crate) request: Bytes,
    /// The names of the local image, if the request makes one.
    pub(crate) tags: Option<Vec<ImageReference>>,
    /// The names that are pushed to a registry.
    pub(crate) pushed: Vec<ImageReference>,
}

pub(crate) fn rewrite(request: Bytes) -> Result<Rewritten, Status> {
    let known: SolveRequest = decode(request.clone())?;
    let mut rewritten = Rewritten {
        request,
        tags: None,
        pushed: Vec::new(),
    };
    let mut is_changed = known.exporter == MOBY;
    let mut changes = SolveRequest::default();
    for raw in known.exporters {
        let exporter: Exporter = decode(raw.clone())?;
        changes.exporters.push(if exporter.kind == MOBY {
            is_changed = true;
            let image = image(&exporter.attributes, &mut rewritten)?;
            [raw, encode(&image)].concat().into()
        } else {
            raw
        });
    }
    if known.exporter == MOBY {
        let image = image(&known.exporter_attributes, &mut rewritten)?;
        (changes.exporter, changes.exporter_attributes) = (image.kind, image.attributes);
    }
    if is_changed {
        let kept = without_field(&rewritten.request, EXPORTERS);
        let kept = kept.map_err(|error| Status::invalid_argument(error.to_string()))?;
        rewritten.request = [kept, changes.encode_to_vec()].concat().into();
    }
    Ok(rewritten)
}

/// The replacement of the exporter `moby` with these attributes. Adds its names to `rewritten`.
fn image(attributes: &Attributes, rewritten: &mut Rewritten) -> Result<Exporter, Status> {
    // To BuildKit, an attribute without a value is true.
    let is_on = |name: &str| attributes.get(name).map(|it| boolean(it) != Some(false));
    let given = list(attributes.get("name").map_or("", String::as_str));
    let tags: Result<Vec<_>, _> = given.map(parse_tag).collect();
    let tags = tags.map_err(|error| Status::invalid_argument(error.to_string()))?;
    if is_on("store") != Some(false) {
        let all = rewritten.tags.get_or_insert_default();
        for tag in &tags {
            all.extend((!all.contains(tag)).then(|| tag.clone()));
        }
    }
    let names = tags
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(",");
    if is_on("push") == Some(true) {
        rewritten.pushed.extend(tags);
    }
    // BuildKit cannot unpack rewritten layers. The first container's creation does.
    let can_unpack = (is_on("rewrite-timestamp") != Some(true)).to_string();
    let attributes = [
        ("name", names.as_str()),
        ("unpack", attributes.get("unpack").unwrap_or(&can_unpack)),
        // Without any name, containerd would collect the image as garbage.
        ("dangling-name-prefix", "moby-dangling"),
        ("danging-name-empty-only", "true"), // BuildKit's spelling
    ];
    Ok(Exporter {
        kind: "image".to_owned(),
        attributes: attributes.map(|(a, b)| (a.to_owned(), b.to_owned())).into(),
    })
}

fn without_field(mut message: &[u8], number: u32) -> Result<Vec<u8>, DecodeError> {
    let mut kept = Vec::new();
    while !message.is_empty() {
        let field = message;
        let (found, wire_type) = decode_key(&mut message)?;
        skip_field(wire_type, found, &mut message, DecodeContext::default())?;
        if found != number {
            kept.extend_from_slice(&field[..field.len() - message.len()]);
        }
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Field 99 with the number 7.
    const UNKNOWN: &[u8] = &[0x98, 0x06, 0x07];

    fn exporter(kind: &str, name: &str) -> Exporter {
        let attributes = [("name", name), ("push", "true")];
        Exporter {
            kind: kind.to_owned(),
            attributes: attributes.map(|(a, b)| (a.to_owned(), b.to_owned())).into(),
        }
    }

    fn request(exporters: &[Exporter]) -> Bytes {
        let raw = |it: &Exporter| Bytes::from([UNKNOWN, &it.encode_to_vec()].concat());
        let request = SolveRequest {
            exporter: exporters[0].kind.clone(),
            exporter_attributes: exporters[0].attributes.clone(),
            exporters: exporters.iter().map(raw).collect(),
            ..SolveRequest::default()
        };
        [UNKNOWN, &request.encode_to_vec()].concat().into()
    }

    #[test]
    fn moby_becomes_image_with_whole_names_and_unknown_fields_stay() {
        let given = [exporter(MOBY, "a,r.test/b:1"), exporter("tar", "a")];
        let rewritten = rewrite(request(&given)).unwrap();
        assert_eq!(rewritten.tags.unwrap().len(), 2);
        assert!(rewritten.request.starts_with(UNKNOWN));
        let solve: SolveRequest = decode(rewritten.request).unwrap();
        assert!(solve.exporters.iter().all(|raw| raw.starts_with(UNKNOWN)));
        let exporters = solve.exporters.into_iter();
        let exporters: Vec<Exporter> = exporters.map(|raw| decode(raw).unwrap()).collect();
        assert_eq!(exporters[1..], given[1..]);
        let Exporter { kind, attributes } = &exporters[0];
        assert_eq!(kind, "image");
        let names = "docker.io/library/a:latest,r.test/b:1";
        let seen = ["name", "push", "unpack"].map(|name| attributes[name].as_str());
        assert_eq!(seen, [names, "true", "true"]);
        assert_eq!(&solve.exporter, kind);
        assert_eq!(&solve.exporter_attributes, attributes);
    }

    #[test]
    fn other_requests_pass_as_they_are_and_malformed_ones_are_refused() {
        let other = request(&[exporter("local", "")]);
        let unchanged = Rewritten {
            request: other.clone(),
            tags: None,
            pushed: Vec::new(),
        };
        assert_eq!(rewrite(other).unwrap(), unchanged);
        rewrite(request(&[exporter(MOBY, "Big")])).unwrap_err();
        let whole = request(&[exporter(MOBY, "a")]);
        rewrite(whole.slice(..whole.len() - 1)).unwrap_err();
    }
}
