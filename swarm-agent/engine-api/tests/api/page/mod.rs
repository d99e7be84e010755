//! The web page's port: its links and sessions, its guards, and its WebSockets.

mod browser;
mod guards;
mod sessions;
mod websockets;
