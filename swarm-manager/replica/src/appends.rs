//! The leader's messages to one follower. After each commit openraft sends a message without entries, only to say so. Messages go one after the
//! other, so the next write would wait for its answer, although that write's own message says the same.

use std::time::Duration;

use futures::{
    Stream, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use openraft::{
    RaftNetworkV2,
    errors::RPCError,
    network::{RPCOption, stream_append_sequential},
    raft::{AppendEntriesRequest, StreamAppendResult},
    type_config::TypeConfigExt as _,
};

use crate::types::Types;

/// How long a message without entries waits for the next one. A follower applies the last of a series of writes so much later.
const LINGER: Duration = Duration::from_millis(2);

/// A follower's answers, as openraft takes them.
pub type Answers<'s, C> =
    BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<C>, RPCError<C>>>, RPCError<C>>>;

/// Sends the messages that are needed, each after the answer to the one before.
pub fn send<C: Types>(
    follower: &mut impl RaftNetworkV2<C>,
    messages: impl Stream<Item = AppendEntriesRequest<C>> + Send + Unpin + 'static,
    option: RPCOption,
) -> Answers<'_, C> {
    stream_append_sequential(follower, without_superseded(messages), option)
}

/// Leaves out each message without entries that another one follows at once. A heartbeat is a stream of one message, so it does not wait.
fn without_superseded<C: Types>(
    messages: impl Stream<Item = AppendEntriesRequest<C>> + Send + Unpin + 'static,
) -> impl Stream<Item = AppendEntriesRequest<C>> + Send + Unpin + 'static {
    Box::pin(stream::unfold(messages.fuse(), |mut messages| async move {
        let mut message = messages.next().await?;
        if message.entries.is_empty()
            && let Ok(Some(next)) = C::timeout(LINGER, messages.next()).await
        {
            message = next;
        }
        Some((message, messages))
    }))
}
