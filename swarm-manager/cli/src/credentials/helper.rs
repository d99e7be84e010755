//! The protocol of docker-credential-helpers: the action as the argument, the request on standard
//! input, JSON or an error's text on standard output.

use std::io::{self, Write as _};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::Credentials;

/// The user whose secret is an identity token.
const TOKEN_USER: &str = "<token>";
const NOT_FOUND: &str = "credentials not found in native keychain";

#[derive(Debug)]
pub(super) struct Helper {
    name: String,
    command: fn(&str) -> Command,
}

impl Helper {
    pub(super) fn new(name: &str, command: fn(&str) -> Command) -> Self {
        let name = name.to_owned();
        Self { name, command }
    }

    pub(super) fn get(&self, key: &str) -> Result<Option<Credentials>, String> {
        let Some(reply) = self.call("get", key)? else {
            return Ok(None);
        };
        let reply: Value = serde_json::from_slice(&reply).map_err(|why| self.failed(&why))?;
        let text = |name: &str| reply[name].as_str().unwrap_or_default().to_owned();
        let mut found = Credentials::default();
        if text("Username") == TOKEN_USER {
            found.identity_token = text("Secret");
        } else {
            (found.username, found.password) = (text("Username"), text("Secret"));
        }
        Ok(Some(found))
    }

    pub(super) fn store(&self, key: &str, user: &Credentials) -> Result<(), String> {
        let (username, secret) = if user.identity_token.is_empty() {
            (user.username.as_str(), &user.password)
        } else {
            (TOKEN_USER, &user.identity_token)
        };
        let request = json!({"ServerURL": key, "Username": username, "Secret": secret});
        let reply = self.call("store", &request.to_string())?;
        reply.map(drop).ok_or_else(|| self.failed(&NOT_FOUND))
    }

    pub(super) fn erase(&self, key: &str) -> Result<(), String> {
        let erased = self.call("erase", key).map(drop);
        // Helpers differ in what they say when there is nothing to erase.
        erased.or_else(|why| match self.get(key) {
            Ok(found)
                if found
                    .as_ref()
                    .is_none_or(|it| *it == Credentials::default()) =>
            {
                Ok(())
            }
            Ok(_) | Err(_) => Err(why),
        })
    }

    /// `None` if the helper does not know the registry.
    fn call(&self, action: &str, request: &str) -> Result<Option<Vec<u8>>, String> {
        let run = || {
            let mut command = (self.command)(&self.name);
            let command = command.arg(action).stdin(Stdio::piped());
            let mut child = command.stdout(Stdio::piped()).spawn()?;
            if let Some(mut input) = child.stdin.take() {
                // A helper need not read it; its exit status counts.
                drop(input.write_all(request.as_bytes()));
            }
            child.wait_with_output()
        };
        let reply = run().map_err(|why: io::Error| self.failed(&why))?;
        if reply.status.success() {
            return Ok(Some(reply.stdout));
        }
        match String::from_utf8_lossy(&reply.stdout).trim() {
            NOT_FOUND => Ok(None),
            printed => Err(self.failed(&format!("{}, out: `{printed}`", reply.status))),
        }
    }

    fn failed(&self, why: &dyn std::fmt::Display) -> String {
        format!("docker-credential-{}: {why}", self.name)
    }
}
