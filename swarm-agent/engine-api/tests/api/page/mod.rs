//! The web page's port: its links and sessions, its guards, and its WebSockets.

mod browser;
mod guards;
mod restarts;
mod sessions;
mod websockets;
