//! Makes calls of openraft safe to cancel when Raft fails.
//!
//! In openraft 0.10.0-alpha.37 the first call that notices the failure waits for the end of Raft's
//! task (`join_core_task`). If that call is cancelled meanwhile, all others panic, and their
//! clients never learn of the full disk. A failure is just when calls are cancelled, because the
//! leadership ends. So a call that is cancelled after a failure goes on as a task of its own.

use std::pin::Pin;

use openraft::type_config::TypeConfigExt as _;

use crate::{node::RaftNode, platform::Platform};

/// A call, until it has returned.
struct Call<'n, P: Platform, F: Future<Output: Send> + Send + 'static> {
    node: &'n RaftNode<P>,
    future: Option<Pin<Box<F>>>,
}

impl<P: Platform> RaftNode<P> {
    /// Awaits a call of openraft that its caller may cancel.
    pub(crate) async fn cancellable<F>(&self, future: F) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let mut call = Call {
            node: self,
            future: None,
        };
        let output = call.future.insert(Box::pin(future)).await;
        call.future = None;
        output
    }
}

impl<P: Platform, F: Future<Output: Send> + Send + 'static> Drop for Call<'_, P, F> {
    fn drop(&mut self) {
        if let Some(future) = self.future.take()
            && self.node.failure().is_some()
        {
            drop(P::Types::spawn(future));
        }
    }
}
