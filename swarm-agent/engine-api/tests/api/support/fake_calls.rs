//! The control calls with a default for each, so that a fake implements only those that tests use.

use async_trait::async_trait;
use swarm_agent_engine_api::ControlCalls;
use swarm_model::{
    error::{Code, ControlError},
    requests::calls::prelude::*,
};

use super::{fake_control::FakeControl, lookups::Result};

/// Declares the trait with the defaults, and passes the Engine API's calls to it.
macro_rules! fake_calls {
    ($(
        $(#[$doc:meta])*
        $kind:ident $name:ident($($argument:ident: $type:ty),*) -> $reply:ty
            = $rpc:ident $message:tt $(in $stream:ident)? $(within $seconds:literal)?;
    )*) => {
        /// The methods of [`ControlCalls`]. Those that a fake leaves out are refused.
        #[async_trait]
        pub(crate) trait FakeCalls: Send + Sync + 'static {
            $(
                async fn $name(&self, $(_: $type),*) -> Result<$reply> {
                    let text = concat!("the fake cluster lacks ", stringify!($name));
                    Err(ControlError::new(Code::Unimplemented, text))
                }
            )*
        }

        #[async_trait]
        impl ControlCalls for FakeControl {
            $(
                async fn $name(&self, $($argument: $type),*) -> Result<$reply> {
                    FakeCalls::$name(self, $($argument),*).await
                }
            )*
        }
    };
}

swarm_model::control_calls!(fake_calls);
