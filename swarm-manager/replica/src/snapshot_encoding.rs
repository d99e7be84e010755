//! The content of a snapshot: all objects of the store as a sequence, so that the encoded snapshot
//! never has to be in memory as a whole.

use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};
use swarm_model::{
    feature_level::{self, TooNew},
    store::{Object, Store},
};

/// Version of the content's format.
const CONTENT_VERSION: u32 = 1;

/// The first item of a snapshot's content. `objects` items follow it.
#[derive(Serialize, Deserialize)]
struct ContentHeader {
    version: u32,
    index: u64,
    objects: u64,
}

/// Writes the content of a snapshot: a header and every object, each as CBOR.
pub fn write_store(store: &Store, mut output: impl Write) -> io::Result<()> {
    let header = ContentHeader {
        version: CONTENT_VERSION,
        index: store.index(),
        objects: store.objects().count() as u64,
    };
    ciborium::into_writer(&header, &mut output).map_err(unwritten)?;
    for object in store.objects() {
        ciborium::into_writer(&object, &mut output).map_err(unwritten)?;
    }
    Ok(())
}

/// Reads the content of a snapshot.
pub fn read_store(mut input: impl Read) -> io::Result<Store> {
    let header: ContentHeader = ciborium::from_reader(&mut input).map_err(unread)?;
    if header.version != CONTENT_VERSION {
        let text = format!(
            "the snapshot has format {}, but this release reads only format {CONTENT_VERSION}; a newer release wrote it",
            header.version
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    let mut store = Store::at_index(header.index);
    for _number in 0..header.objects {
        let object: Object = ciborium::from_reader(&mut input).map_err(unread)?;
        store.restore(object);
    }
    feature_level::check_state(&store).map_err(too_new)?;
    Ok(store)
}

/// The error for a state that a later release wrote.
pub(crate) fn too_new(error: TooNew) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn unwritten(error: ciborium::ser::Error<io::Error>) -> io::Error {
    match error {
        ciborium::ser::Error::Io(error) => error,
        ciborium::ser::Error::Value(text) => io::Error::other(text),
    }
}

fn unread(error: ciborium::de::Error<io::Error>) -> io::Error {
    if let ciborium::de::Error::Io(error) = error {
        return error;
    }
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}
