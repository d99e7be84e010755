//! Tells the Dockerfile frontend how to get a context from our session.
//!
//! The frontend could unpack an archive by itself, from its URL. But it does not recognise one that
//! begins with a PAX header, nor zstd, and it would show the steps every file. So we describe the
//! unpacking in LLB, BuildKit's language of file systems.

use sha2::{Digest as _, Sha256};

use super::context::Files;
use crate::grpc::{
    encode,
    messages::{
        CopyAction, Definition, FileAction, FileOp, Input, Op, OpMetadata, RemoveAction,
        SolveRequest, SourceOp,
    },
};

const NONE: i64 = -1;

pub(super) fn add_context(solve: &mut SolveRequest, files: &Files) {
    // BuildKit fetches from this host through the build's session.
    let url = format!("http://buildkit-session/{}", solve.reference);
    let Files::Archive { hidden } = files else {
        solve.frontend_attributes.insert("context".to_owned(), url);
        return;
    };
    let mut state = State::default();
    let source = SourceOp {
        identifier: url,
        attributes: [("http.filename".to_owned(), "context".to_owned())].into(),
    };
    state.push("load build context", Some(source), None);
    state.push("unpack build context", None, Some(unpack()));
    let inputs = &mut solve.frontend_inputs;
    inputs.insert("dockerfile".to_owned(), state.clone().finish());
    for path in hidden {
        state.push(&format!("ignore {path}"), None, Some(remove(path)));
    }
    inputs.insert("context".to_owned(), state.finish());
}

fn unpack() -> FileAction {
    FileAction {
        input: NONE,
        copy: Some(CopyAction {
            source: "/context".to_owned(),
            destination: "/".to_owned(),
            mode: -1,
            unpack: true,
            timestamp: NONE,
        }),
        ..FileAction::default()
    }
}

fn remove(path: &str) -> FileAction {
    FileAction {
        secondary_input: NONE,
        remove: Some(RemoveAction {
            path: format!("/{path}"),
            allow_not_found: true,
        }),
        ..FileAction::default()
    }
}

/// A chain of ops, each with the one before as its input.
#[derive(Clone, Default)]
struct State {
    definition: Definition,
    last: Vec<Input>,
}

impl State {
    fn push(&mut self, name: &str, source: Option<SourceOp>, action: Option<FileAction>) {
        let op = encode(&Op {
            inputs: std::mem::take(&mut self.last),
            source,
            file: action.map(|action| FileOp {
                actions: vec![action],
            }),
        });
        let digest = format!("sha256:{}", hex::encode(Sha256::digest(&op)));
        let name = ("llb.customname".to_owned(), format!("[internal] {name}"));
        let description = [name].into();
        let metadata = &mut self.definition.metadata;
        metadata.insert(digest.clone(), OpMetadata { description });
        self.definition.ops.push(op);
        self.last = vec![Input { digest }];
    }

    fn finish(mut self) -> Definition {
        self.definition.ops.push(encode(&Op {
            inputs: self.last,
            ..Op::default()
        }));
        self.definition
    }
}
