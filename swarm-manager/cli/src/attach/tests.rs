use std::cell::RefCell;
use std::io::{Cursor, Write};
use std::rc::Rc;

use swarm_api::logs::frame;
use tokio::io::DuplexStream;

use super::*;

#[derive(Clone, Default)]
struct Shown(Rc<RefCell<Vec<u8>>>);

impl Write for Shown {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// How a session ends, and its standard output and error. The connection holds three bytes, so
/// every frame arrives in pieces.
async fn session(
    input: &'static [u8],
    tty: bool,
    server: impl AsyncFnOnce(DuplexStream),
) -> (End, [Vec<u8>; 2]) {
    let (out, err) = (Shown::default(), Shown::default());
    let mut terminal = Terminal {
        out: Box::new(out.clone()),
        err: Box::new(err.clone()),
        input: Box::new(Cursor::new(input)),
        screen: None,
        interactive: false,
        ..Terminal::system()
    };
    let session = Session {
        stdin: true,
        tty,
        detach_keys: detach_keys("ctrl-a,d").unwrap(),
        resize: String::new(),
    };
    let client = Client::new("unix:///nonexistent").unwrap();
    let (ours, theirs) = tokio::io::duplex(3);
    let (end, ()) = tokio::join!(
        relay(&client, &mut terminal, ours, &session),
        server(theirs)
    );
    (end.unwrap(), [out.0.take(), err.0.take()])
}

#[tokio::test]
async fn output_goes_on_after_the_end_of_the_input_and_keys_are_data_without_a_terminal() {
    let ended = session(b"a\x01db", false, async |mut server| {
        let mut input = Vec::new();
        server.read_to_end(&mut input).await.unwrap();
        let frames = [
            frame(LogSource::Stderr, b"e"),
            frame(LogSource::Stdout, &input),
        ];
        server.write_all(&frames.concat()).await.unwrap();
    });
    assert_eq!(
        ended.await,
        (End::Closed, [b"a\x01db".to_vec(), b"e".to_vec()])
    );
}

#[tokio::test]
async fn the_detach_keys_end_a_terminals_session_and_are_the_last_input() {
    let ended = session(b"a\x01b\x01dlater", true, async |mut server| {
        let mut input = Vec::new();
        server.read_to_end(&mut input).await.unwrap();
        assert_eq!(input, b"a\x01b\x01d");
    });
    assert_eq!(ended.await.0, End::Detached);
}

#[tokio::test]
async fn a_process_may_end_without_reading_its_input() {
    let ended = session(b"never read", true, async |mut server| {
        server.write_all(b"bye\r\n").await.unwrap();
    });
    assert_eq!(
        ended.await,
        (End::Closed, [b"bye\r\n".to_vec(), Vec::new()])
    );
}
