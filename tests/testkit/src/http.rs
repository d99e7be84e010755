//! One HTTP/1.1 exchange over a plain connection: enough for the registry of a lab, for asking a
//! task for its page, and for an Engine API. A new connection each time, because each is balanced
//! separately.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    os::unix::net::UnixStream,
    path::Path,
    time::Duration,
};

use anyhow::{Context as _, bail};

const TIMEOUT: Duration = Duration::from_secs(5);

/// A server's response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Response {
    /// The value of a header, by its lower-case name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// `GET path`; the text of a response of 200.
pub fn get(server: SocketAddr, path: &str) -> anyhow::Result<String> {
    let response = request("GET", server, path, &[], &[])?;
    if response.status != 200 {
        bail!(
            "http://{server}{path} responded with {}: {}",
            response.status,
            response.text()
        );
    }
    Ok(response.text())
}

/// One request and its response.
pub fn request(
    method: &str,
    server: SocketAddr,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> anyhow::Result<Response> {
    let context = || format!("{method} http://{server}{path}");
    let stream = TcpStream::connect_timeout(&server, TIMEOUT).with_context(context)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let is_named = headers.iter().any(|(name, _)| *name == "Host");
    let host = if is_named {
        String::new()
    } else {
        format!("Host: {server}\r\n")
    };
    let start = format!("{method} {path} HTTP/1.1\r\n{host}");
    exchange(stream, &start, headers, body).with_context(context)
}

/// One request with a JSON body to a server that listens on a Unix socket, and its response.
pub fn request_unix(
    method: &str,
    socket: &Path,
    path: &str,
    json: &str,
) -> anyhow::Result<Response> {
    let context = || format!("{method} {path} at {}", socket.display());
    let stream = UnixStream::connect(socket).with_context(context)?;
    let start = format!("{method} {path} HTTP/1.1\r\nHost: engine\r\n");
    let kind = [("Content-Type", "application/json")];
    exchange(stream, &start, &kind, json.as_bytes()).with_context(context)
}

fn exchange(
    mut stream: impl Read + Write,
    start: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> anyhow::Result<Response> {
    let mut message = Vec::new();
    write!(message, "{start}Connection: close\r\n")?;
    for (name, value) in headers {
        write!(message, "{name}: {value}\r\n")?;
    }
    write!(message, "Content-Length: {}\r\n\r\n", body.len())?;
    message.extend_from_slice(body);
    stream.write_all(&message)?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    parse(&response)
}

fn parse(bytes: &[u8]) -> anyhow::Result<Response> {
    let end = bytes
        .windows(4)
        .position(|window| window == b"\r\n\r\n")
        .context("the response has no head")?;
    let head = String::from_utf8_lossy(&bytes[..end]);
    let mut lines = head.lines();
    let status = lines
        .next()
        .and_then(|line| line.split(' ').nth(1))
        .and_then(|status| status.parse().ok())
        .context("the response has no status")?;
    let headers: Vec<_> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .collect();
    let mut response = Response {
        status,
        headers,
        body: bytes[end + 4..].to_vec(),
    };
    if response.header("transfer-encoding").is_some() {
        response.body = dechunk(&response.body)?;
    }
    Ok(response)
}

fn dechunk(mut bytes: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let end = bytes
            .windows(2)
            .position(|window| window == b"\r\n")
            .context("no chunk size")?;
        let size = usize::from_str_radix(std::str::from_utf8(&bytes[..end])?, 16)?;
        bytes = &bytes[end + 2..];
        if size == 0 {
            return Ok(body);
        }
        body.extend_from_slice(bytes.get(..size).context("a chunk is truncated")?);
        bytes = bytes.get(size + 2..).context("a chunk is truncated")?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_has_status_headers_and_body() {
        let response = parse(b"HTTP/1.1 202 Accepted\r\nLocation: /x\r\n\r\nhello").unwrap();
        assert_eq!(response.status, 202);
        assert_eq!(response.header("location"), Some("/x"));
        assert_eq!(response.text(), "hello");
    }

    #[test]
    fn a_chunked_body_is_put_together() {
        let bytes = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n";
        assert_eq!(parse(bytes).unwrap().text(), "abcde");
    }

    #[test]
    fn a_truncated_response_is_refused() {
        assert!(parse(b"HTTP/1.1 200 OK\r\n").is_err());
        assert!(dechunk(b"5\r\nab").is_err());
    }
}
