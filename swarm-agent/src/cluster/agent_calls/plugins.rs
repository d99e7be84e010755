//! Calls a plugin for the manager of this host, which cannot open plugins' sockets.

use serde_json::{Map, Value};
use swarm_agent_plugin::{Error, Kind, Plugins};
use swarm_model::agent_call::{
    MAX_PLUGIN_REPLY_BYTES, PLUGIN_TIMEOUT, PluginCall, PluginFailure, PluginFault, PluginMethod,
    ReplyItem,
};
use swarm_proto::client::ReplySender;
use tokio::time::timeout;

/// The leader takes messages of 64 KiB from an agent.
const CHUNK_BYTES: usize = 32 * 1024;
const NOT_FOUND: u16 = 404;

/// Sends the plugin's JSON, or why there is none.
pub(super) async fn serve(
    plugins: &Plugins,
    call: &PluginCall,
    reply: &ReplySender,
) -> anyhow::Result<()> {
    let request: Value = serde_json::from_str(&call.body)?;
    let late = || failure(call, &format!("no reply within {PLUGIN_TIMEOUT:?}"));
    let result = timeout(PLUGIN_TIMEOUT, exchange(plugins, call, &request)).await;
    match result.unwrap_or_else(|_| Err(late())) {
        Ok(json) => {
            for chunk in json.as_bytes().chunks(CHUNK_BYTES) {
                reply.send(&[ReplyItem::Data(chunk.to_vec())]).await?;
            }
        }
        Err(failure) => reply.send(&[ReplyItem::PluginFailure(failure)]).await?,
    }
    Ok(())
}

async fn exchange(
    plugins: &Plugins,
    call: &PluginCall,
    request: &Value,
) -> Result<String, PluginFailure> {
    let plugin = plugins.get(&call.plugin, kind(call.method)).await;
    let plugin = plugin.map_err(|error| PluginFailure {
        fault: PluginFault::NotSent,
        message: error.to_string(),
    })?;
    let reply = plugin.call(call.method.name(), request, PLUGIN_TIMEOUT);
    let reply: Map<String, Value> = reply.await.map_err(|error| judge(call.method, error))?;
    let json = Value::Object(reply).to_string();
    if json.len() > MAX_PLUGIN_REPLY_BYTES {
        let limit = MAX_PLUGIN_REPLY_BYTES >> 20;
        let reason = format!("invalid reply: larger than {limit} MiB");
        return Err(failure(call, &reason));
    }
    Ok(json)
}

const fn kind(method: PluginMethod) -> Kind {
    match method {
        PluginMethod::GetSecret => Kind::Secret,
        PluginMethod::NetworkCapabilities
        | PluginMethod::AllocateNetwork
        | PluginMethod::FreeNetwork => Kind::Network,
        PluginMethod::IpamCapabilities
        | PluginMethod::GetDefaultAddressSpaces
        | PluginMethod::RequestPool
        | PluginMethod::ReleasePool
        | PluginMethod::RequestAddress
        | PluginMethod::ReleaseAddress => Kind::Ipam,
    }
}

fn failure(call: &PluginCall, reason: &str) -> PluginFailure {
    PluginFailure::new(PluginFault::Unknown, &call.plugin, call.method, reason)
}

/// The message is stored with a task, so it must not quote a reply that may have a secret's value.
fn judge(method: PluginMethod, mut error: Error) -> PluginFailure {
    let is_secret = method == PluginMethod::GetSecret;
    let fault = match &mut error {
        Error::NotFound { .. }
        | Error::Disabled { .. }
        | Error::WrongKind { .. }
        | Error::InvalidSpec { .. }
        | Error::Unreachable { .. } => PluginFault::NotSent,
        Error::Broken { .. } | Error::TimedOut { .. } => PluginFault::Unknown,
        Error::InvalidReply { reason, .. } => {
            if is_secret {
                "not a JSON object, or too large".clone_into(reason);
            }
            PluginFault::Unknown
        }
        Error::Failed {
            status, message, ..
        } => {
            // Without a member `Err`, the message is the whole body.
            if is_secret && message.to_lowercase().contains("\"value\"") {
                *message = format!("status {status}");
            }
            match *status {
                NOT_FOUND => PluginFault::NoMethod,
                _ => PluginFault::Refused,
            }
        }
    };
    let message = error.to_string();
    PluginFailure { fault, message }
}
