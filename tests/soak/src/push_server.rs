//! The server of the site's idle connections. A client sends a period in seconds as a `u16`, and
//! gets the line `$TASK`. From then on the server pushes a `p` once in each period, and echoes every
//! byte.

use std::{net::Ipv4Addr, time::Duration};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
    signal::unix::{SignalKind, signal},
    time::timeout,
};

const PORT: u16 = 7000;
const BACKLOG: u32 = 4096;

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)?;
    let greeting = std::env::var("TASK")? + "\n";
    let mut stop = signal(SignalKind::terminate())?;
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::UNSPECIFIED, PORT).into())?;
    let listener = socket.listen(BACKLOG)?;
    loop {
        tokio::select! {
            accepted = listener.accept() => drop(tokio::spawn(serve(accepted?.0, greeting.clone()))),
            _ = stop.recv() => return Ok(()),
        }
    }
}

async fn serve(mut stream: TcpStream, greeting: String) -> std::io::Result<()> {
    let period = Duration::from_secs(stream.read_u16().await?.into());
    stream.write_all(greeting.as_bytes()).await?;
    loop {
        let byte = timeout(period, stream.read_u8()).await;
        stream.write_u8(byte.unwrap_or(Ok(b'p'))?).await?;
    }
}
