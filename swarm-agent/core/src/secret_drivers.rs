//! The agent's next step after it has asked for the value of a secret with a driver.

use alloc::{format, string::String};

use swarm_model::{
    agent_call::PluginFault,
    error::{Code, ControlError},
    requests::SecretReply,
    types::FileData,
};

/// What a task does after it has asked for a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// It gives the value to its container.
    Use(FileData),
    /// It shows this error and asks again.
    Wait(String),
    /// It is rejected with this error, and the service's restart policy applies.
    Reject(String),
}

/// A task waits while the plugin or the leader is absent, and is rejected if the plugin fails.
pub fn step(secret: &str, reply: Result<SecretReply, ControlError>) -> Step {
    let (waits, reason) = match reply {
        Ok(SecretReply::Value(value)) => return Step::Use(value),
        Ok(SecretReply::Failure(failure)) => {
            (failure.fault == PluginFault::NotSent, failure.message)
        }
        Err(error) => (error.code != Code::PermissionDenied, error.message),
    };
    if waits {
        Step::Wait(format!("waiting for secret {secret}: {reason}"))
    } else {
        Step::Reject(format!("secret {secret}: {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use alloc::{string::ToString as _, vec};

    use swarm_model::agent_call::PluginFailure;

    use super::*;

    #[test]
    fn a_task_waits_for_an_absent_plugin_or_leader_and_is_rejected_by_a_failing_plugin() {
        let failed = |fault| {
            let message = "why".to_string();
            Ok(SecretReply::Failure(PluginFailure { fault, message }))
        };
        let refused = |code| Err(ControlError::new(code, "why"));
        let value = FileData::from(vec![1]);
        let waits = Step::Wait("waiting for secret key: why".into());
        let rejected = Step::Reject("secret key: why".into());
        for (reply, expected) in [
            (Ok(SecretReply::Value(value.clone())), &Step::Use(value)),
            (failed(PluginFault::NotSent), &waits),
            (refused(Code::Unavailable), &waits),
            (refused(Code::DeadlineExceeded), &waits),
            (failed(PluginFault::Refused), &rejected),
            (failed(PluginFault::Unknown), &rejected),
            (refused(Code::PermissionDenied), &rejected),
        ] {
            assert_eq!(&step("key", reply), expected);
        }
    }
}
