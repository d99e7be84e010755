//! Converts errors between [`ControlError`] and gRPC statuses. A status has the code and the text
//! of the error, and a header has its reason.

use std::error::Error;

use swarm_model::{
    error::{Code, ControlError, Reason},
    limits::shorten,
};
use tonic::{Status, metadata::MetadataValue};

use crate::ConvertError;

/// The header that contains the name of the reason.
const REASON: &str = "swarm-reason";

/// The peer is not a manager, so another attempt will fail, too.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NotAManager(pub(crate) String);

/// Converts an error to a gRPC status. A long text is shortened, because a header that is too large
/// ends the call with a protocol error.
pub fn to_status(mut error: ControlError) -> Status {
    shorten(&mut error.message);
    let mut status = Status::new(tonic::Code::from_i32(error.code as i32), error.message);
    if let Some(reason) = error.reason {
        let name = MetadataValue::from_static(reason.name());
        status.metadata_mut().insert(REASON, name);
    }
    status
}

/// The reason in a status. An unknown reason is ignored, because code and text are sufficient.
fn reason_of(status: &Status) -> Option<Reason> {
    let name = status.metadata().get(REASON)?.to_str().ok()?;
    Reason::ALL.into_iter().find(|reason| reason.name() == name)
}

/// Converts a gRPC status to an error. Failures of the connection itself become
/// [`Code::Unavailable`], with their cause.
pub fn from_status(status: &Status) -> ControlError {
    let Some(source) = status.source() else {
        let mut refusal = ControlError::new(core_code(status.code()), status.message());
        refusal.reason = reason_of(status);
        return refusal;
    };
    // The status was made by the transport and not by the other side. The innermost cause is the
    // most helpful one.
    let mut innermost = source;
    let mut is_permanent = is_not_a_manager(innermost);
    while let Some(next) = innermost.source() {
        innermost = next;
        is_permanent |= is_not_a_manager(innermost);
    }
    if is_permanent {
        return ControlError::new(Code::FailedPrecondition, innermost.to_string());
    }
    let mut code = core_code(status.code());
    if code == Code::Unknown {
        code = Code::Unavailable;
    }
    ControlError::new(
        code,
        format!("connection to the manager failed: {innermost}"),
    )
}

/// Whether the error says that the other side is not a manager.
fn is_not_a_manager(error: &(dyn Error + 'static)) -> bool {
    let io = error.downcast_ref::<std::io::Error>();
    io.and_then(std::io::Error::get_ref)
        .is_some_and(<dyn Error + Send + Sync>::is::<NotAManager>)
}

/// The error for a message that cannot be converted to a core type.
pub fn malformed(error: &ConvertError) -> ControlError {
    ControlError::new(Code::InvalidArgument, error.to_string())
}

fn core_code(code: tonic::Code) -> Code {
    match code {
        tonic::Code::InvalidArgument | tonic::Code::OutOfRange => Code::InvalidArgument,
        tonic::Code::NotFound => Code::NotFound,
        tonic::Code::AlreadyExists => Code::AlreadyExists,
        tonic::Code::PermissionDenied => Code::PermissionDenied,
        tonic::Code::Unauthenticated => Code::Unauthenticated,
        tonic::Code::FailedPrecondition => Code::FailedPrecondition,
        tonic::Code::Aborted => Code::Aborted,
        tonic::Code::Unimplemented => Code::Unimplemented,
        tonic::Code::Unavailable => Code::Unavailable,
        tonic::Code::DeadlineExceeded => Code::DeadlineExceeded,
        tonic::Code::Ok
        | tonic::Code::Cancelled
        | tonic::Code::Unknown
        | tonic::Code::ResourceExhausted
        | tonic::Code::Internal
        | tonic::Code::DataLoss => Code::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_keeps_both_ends_and_fits_into_the_headers() {
        for filler in ["x", " ", "\n", "ü", "語", "🦀"] {
            let text = format!("expanding {}: undefined variable", filler.repeat(100_000));
            let status = to_status(ControlError::new(Code::InvalidArgument, text));
            let reply = status.into_http::<()>();
            assert!(
                reply.headers()["grpc-message"].len() <= 12 * 1024,
                "{filler}"
            );
            let error = from_status(&Status::from_header_map(reply.headers()).unwrap());
            assert_eq!(error.code, Code::InvalidArgument);
            let (head, tail) = error.message.split_once(" [...] ").unwrap();
            assert!(head.starts_with("expanding ") && tail.ends_with(": undefined variable"));
        }
    }

    #[test]
    fn code_text_and_reason_are_received_as_they_were_sent() {
        for code in [
            Code::InvalidArgument,
            Code::NotFound,
            Code::AlreadyExists,
            Code::PermissionDenied,
            Code::Unauthenticated,
            Code::FailedPrecondition,
            Code::Aborted,
            Code::Unimplemented,
            Code::Unavailable,
            Code::DeadlineExceeded,
            Code::Unknown,
        ] {
            let error = ControlError::new(code, "update out of sequence");
            assert_eq!(from_status(&to_status(error.clone())), error);
            for reason in Reason::ALL {
                let error = error.clone().because(reason);
                assert_eq!(from_status(&to_status(error.clone())), error);
            }
        }
    }
}
