//! What commands get to work with: the client, the terminal and the clock.

use std::fmt::Display;
use std::io::{BufRead, IsTerminal, Write};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use swarm_api::logs::LogSource;

use crate::client::Client;
use crate::context::Engines;
use crate::error::CliError;
use crate::format::escape;

/// Where a command reads and writes. Tests put buffers and a stopped clock here.
#[derive(derive_more::Debug)]
pub struct Terminal {
    #[debug(skip)]
    pub out: Box<dyn Write>,
    #[debug(skip)]
    pub err: Box<dyn Write>,
    #[debug(skip)]
    pub input: Box<dyn BufRead + Send>,
    /// The columns of the terminal behind `out`, or `None` when `out` is a file or a pipe.
    pub screen: Option<usize>,
    /// Whether `input` is a terminal, so that the user can be prompted.
    pub interactive: bool,
    pub clock: Clock,
    pub zone: TimeZone,
}

/// The source of "now".
#[derive(Debug, Clone, Copy)]
pub enum Clock {
    System,
    Stopped(Timestamp),
}

impl Clock {
    /// The current moment.
    pub fn now(self) -> Timestamp {
        match self {
            Self::System => Timestamp::now(),
            Self::Stopped(at) => at,
        }
    }
}

impl Terminal {
    /// The process's own terminal.
    pub fn system() -> Self {
        Self {
            out: Box::new(std::io::stdout()),
            err: Box::new(std::io::stderr()),
            input: Box::new(std::io::BufReader::new(std::io::stdin())),
            screen: std::io::stdout().is_terminal().then(screen_width),
            interactive: std::io::stdin().is_terminal(),
            clock: Clock::System,
            zone: TimeZone::system(),
        }
    }

    /// Prints a line on standard output, with its control characters escaped.
    pub(crate) fn say(&mut self, line: impl Display) -> Result<(), CliError> {
        let text = escape::lines(&format!("{line}\n"));
        Ok(self.write(LogSource::Stdout, text.as_bytes())?)
    }

    /// Writes a container's output as it is.
    pub(crate) fn write(&mut self, stream: LogSource, bytes: &[u8]) -> std::io::Result<()> {
        let out = match stream {
            LogSource::Stdout => &mut self.out,
            LogSource::Stderr => &mut self.err,
        };
        out.write_all(bytes)?;
        out.flush()
    }

    /// Standard input, for a thread that reads it to its end.
    pub(crate) fn take_input(&mut self) -> Box<dyn BufRead + Send> {
        std::mem::replace(&mut self.input, Box::new(std::io::empty()))
    }

    /// The rows and columns of the terminal behind `out`.
    pub(crate) fn size(&self) -> Option<[u16; 2]> {
        self.screen.and_then(|_| screen_size())
    }
}

nix::ioctl_read_bad!(
    /// Asks a terminal for its size.
    terminal_size,
    nix::libc::TIOCGWINSZ,
    nix::libc::winsize
);

/// The width of the terminal on standard output, or 200 (as Docker assumes) when it is not known.
fn screen_width() -> usize {
    screen_size().map_or(200, |[_, columns]| columns.into())
}

/// The rows and columns of the terminal on standard output, if it knows them.
pub(crate) fn screen_size() -> Option<[u16; 2]> {
    let mut size = nix::libc::winsize {
        ws_row: 0,
        ws_col: 0,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    #[expect(
        unsafe_code,
        reason = "the kernel's only way to report a terminal's size"
    )]
    // SAFETY: TIOCGWINSZ writes one `winsize` through the pointer, which points at one.
    let asked = unsafe { terminal_size(1, &raw mut size) };
    (asked.is_ok() && size.ws_col > 0).then_some([size.ws_row, size.ws_col])
}

/// What a running command works with.
#[derive(Debug)]
pub(crate) struct App {
    /// Of the chosen engine, for a command that needs one.
    pub(crate) client: Client,
    pub(crate) engines: Engines,
    pub(crate) terminal: Terminal,
}

impl App {
    /// Prints text as it is on standard output.
    pub(crate) fn put(&mut self, text: &str) -> Result<(), CliError> {
        self.terminal.out.write_all(text.as_bytes())?;
        self.terminal.out.flush()?;
        Ok(())
    }

    /// Prints a line on standard output, with its control characters escaped.
    pub(crate) fn say(&mut self, line: impl Display) -> Result<(), CliError> {
        self.terminal.say(line)
    }

    /// Prints a line on standard error, with its control characters escaped.
    pub(crate) fn warn(&mut self, line: impl Display) -> Result<(), CliError> {
        writeln!(self.terminal.err, "{}", escape::lines(&line.to_string()))?;
        Ok(())
    }

    /// The current moment.
    pub(crate) fn now(&self) -> Timestamp {
        self.terminal.clock.now()
    }
}
