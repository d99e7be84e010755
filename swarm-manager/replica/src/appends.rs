//! Coalesces the leader's `AppendEntries` requests to one follower. After each commit openraft
//! sends an empty request, only to advance the commit index. Requests are sent one at a time, so
//! the next write would wait for its reply, although that write's own request carries the same
//! index.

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
    raft::{AppendEntriesRequest, AppendResult},
    type_config::TypeConfigExt as _,
};

use crate::types::Types;

/// How long a message without entries waits for the next one. A follower applies the last of a
/// series of writes so much later.
const LINGER: Duration = Duration::from_millis(2);

/// A follower's replies, in openraft's form.
pub type Replies<'s, C> =
    BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<C>, RPCError<C>>>, RPCError<C>>>;

/// Sends the messages that are needed, each after the reply to the one before.
pub fn send<C: Types>(
    follower: &mut impl RaftNetworkV2<C>,
    messages: impl Stream<Item = AppendEntriesRequest<C>> + Send + Unpin + 'static,
    option: RPCOption,
) -> Replies<'_, C> {
    stream_append_sequential(follower, without_superseded(messages), option)
}

/// Leaves out each message without entries that another one follows at once. A heartbeat is a
/// stream of one message, so it does not wait.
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
