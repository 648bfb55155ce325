//! Command framing: splits input into arguments, from arrays of bulk strings or from inline commands.

use std::ops::Range;

use super::{
    args::Args,
    fast_path::{self, Plain},
    http_guard, inline,
};

/// Maximum number of arguments of a command.
pub const MAX_ARGS: usize = 1_048_576;
/// Maximum length of an argument, in bytes.
pub const MAX_BULK: usize = 1_024 * 1_024;
/// Maximum length of an inline command, in bytes.
pub const MAX_INLINE: usize = 64 * 1_024;
/// Default maximum size of a command, in bytes.
pub const MAX_COMMAND: usize = 64 * 1_024 * 1_024;
/// Maximum length of a line that declares a length, with its sign, digits and terminator.
const MAX_HEADER: usize = 24;
/// The largest lengths that may be declared, as in Redis. A command between Orrery's limits and these is skipped;
/// beyond these it is a protocol error.
const MAX_DECLARED_ARGS: u64 = 2_147_483_647;
const MAX_DECLARED_BYTES: u64 = 512 * 1_024 * 1_024;

/// A protocol error. The connection must close, because the start of the next command is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// A length is negative or not a number.
    #[error("Protocol error: invalid {0} length")]
    Length(&'static str),
    /// A length exceeds its limit.
    #[error("Protocol error: {what} length {given} is over the limit of {limit}")]
    TooLong {
        /// The kind of length: `bulk`, `multibulk` or `inline`.
        what: &'static str,
        /// The declared length, or the length received so far.
        given: u64,
        /// The limit.
        limit: u64,
    },
    /// This byte appears where `$` should start an argument.
    #[error("Protocol error: expected '$', got '{}'", .0.escape_ascii())]
    NoBulk(u8),
    /// An argument is not followed by CRLF.
    #[error("Protocol error: an argument is not followed by CRLF")]
    NoEnd,
    /// An inline command has an unclosed quote, or a closing quote that no space follows.
    #[error("Protocol error: unbalanced quotes in request")]
    Quotes,
    /// The input is HTTP. It may come from a web page, so none of it may be executed.
    #[error("Protocol error: HTTP is not supported")]
    Http,
}

/// The limit that a skipped command exceeded. The command had no effect, and the connection stays usable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandTooLarge {
    /// The command has this many arguments, more than [`MAX_ARGS`].
    #[error("ERR command with {0} arguments exceeds the limit of {MAX_ARGS}; nothing was done")]
    Args(usize),
    /// An argument has this many bytes, more than [`MAX_BULK`].
    #[error("ERR argument of {0} bytes exceeds the limit of {MAX_BULK}; nothing was done")]
    Arg(usize),
    /// The command's total size exceeds this limit, in bytes.
    #[error(
        "ERR command exceeds the limit of {0} bytes; nothing was done. Split it into smaller commands"
    )]
    Bytes(usize),
}

/// The result of one call to [`Parser::parse`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parsed {
    /// A command of this many bytes. [`Parser::args`] returns its arguments.
    Command(usize),
    /// This many bytes to discard: an empty line, an empty array, or part of a command that is being skipped.
    Nothing(usize),
    /// The last this many bytes of a skipped command.
    Skipped(usize, CommandTooLarge),
    /// The command is not complete yet.
    Incomplete,
}

/// An incremental command parser. It keeps its position in an incomplete command, so that it scans each byte only once,
/// however the input is split.
#[derive(Debug)]
pub struct Parser {
    args: Vec<Range<usize>>,
    /// The words of an inline command, unquoted.
    line: Vec<u8>,
    is_inline: bool,
    /// The offset at which to resume, from the start of the command.
    at: usize,
    state: State,
    max_bytes: usize,
}

/// The parser's progress within a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Waiting for the first byte, or for the end of the first line.
    Start,
    /// Waiting for this many more arguments.
    Reading(usize),
    /// The command exceeds a limit, so its bytes are discarded as they arrive.
    Skipping { missing: usize, part: Part, reason: CommandTooLarge },
}

/// The part of an argument to skip next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Header,
    Bytes(usize),
    End,
}

impl Default for Parser {
    fn default() -> Self {
        Self::new(MAX_COMMAND)
    }
}

impl Parser {
    /// Creates a parser that skips commands larger than `max_bytes`.
    pub fn new(max_bytes: usize) -> Self {
        let args = Vec::new();
        let line = Vec::new();
        Self { args, line, is_inline: false, at: 0, state: State::Start, max_bytes }
    }

    /// Returns the arguments of the last parsed command. `buffer` must be the one that it was parsed from.
    pub fn args<'a>(&'a self, buffer: &'a [u8]) -> Args<'a> {
        Args::new(if self.is_inline { &self.line } else { buffer }, &self.args)
    }

    /// Returns whether the last parsed command is a line of text.
    #[cfg(feature = "server")]
    pub(crate) fn is_inline(&self) -> bool {
        self.is_inline
    }

    /// Frees the memory of a large command, unless one is partly parsed.
    pub fn shrink(&mut self) {
        if self.state == State::Start {
            self.args = Vec::new();
            self.line = Vec::new();
        }
    }

    /// Returns the parser's heap usage, in bytes.
    pub fn held(&self) -> usize {
        self.args.capacity() * size_of::<Range<usize>>() + self.line.capacity()
    }

    /// Parses the command at the start of `buffer`, if it is a plain GET or SET within the size limit. On success,
    /// discards the progress of [`Parser::parse`], which may then be called for this command or for the next.
    #[inline]
    pub fn plain<'a>(&mut self, buffer: &'a [u8]) -> Option<Plain<'a>> {
        if matches!(self.state, State::Skipping { .. }) {
            return None;
        }
        let plain = fast_path::parse(buffer).filter(|plain| plain.size <= self.max_bytes)?;
        self.at = 0;
        self.state = State::Start;
        Some(plain)
    }

    /// Like [`Parser::plain`], for an INCR. Returns its key and its size.
    #[inline]
    pub(crate) fn increment<'a>(&mut self, buffer: &'a [u8]) -> Option<(&'a [u8], usize)> {
        let is_skipping = matches!(self.state, State::Skipping { .. });
        let parsed = fast_path::parse_increment(buffer)
            .filter(|(_, size)| !is_skipping && *size <= self.max_bytes)?;
        self.at = 0;
        self.state = State::Start;
        Some(parsed)
    }

    /// Parses the command at the start of `buffer`. After [`Parsed::Incomplete`], call it again with the same bytes and
    /// more. After any other result, call it with the bytes that follow.
    pub fn parse(&mut self, buffer: &[u8]) -> Result<Parsed, FrameError> {
        let parsed = match self.state {
            State::Start => self.begin(buffer)?,
            State::Reading(missing) => self.read_args(buffer, missing)?,
            State::Skipping { missing, part, reason } => {
                self.skip(buffer, missing, part, reason)?
            }
        };
        match parsed {
            Parsed::Incomplete => {}
            // The command is still being skipped.
            Parsed::Nothing(_) if matches!(self.state, State::Skipping { .. }) => self.at = 0,
            Parsed::Command(_) | Parsed::Nothing(_) | Parsed::Skipped(..) => {
                self.at = 0;
                self.state = State::Start;
            }
        }
        Ok(parsed)
    }

    fn begin(&mut self, buffer: &[u8]) -> Result<Parsed, FrameError> {
        self.args.clear();
        self.line.clear();
        match buffer.first() {
            None => return Ok(Parsed::Incomplete),
            // As in Redis, a negative count means an empty array.
            Some(b'*') if buffer.get(1) == Some(&b'-') => {
                let end = length(buffer, 2, "multibulk", MAX_DECLARED_ARGS)?;
                return Ok(end.map_or(Parsed::Incomplete, |(_, end)| Parsed::Nothing(end)));
            }
            Some(b'*') => self.is_inline = false,
            Some(_) => return self.parse_inline(buffer),
        }
        let Some((count, end)) = length(buffer, 1, "multibulk", MAX_DECLARED_ARGS)? else {
            return Ok(Parsed::Incomplete);
        };
        if count == 0 {
            return Ok(Parsed::Nothing(end));
        }
        if count > MAX_ARGS {
            return Ok(self.start_skipping(end, count, Part::Header, CommandTooLarge::Args(count)));
        }
        self.at = end;
        self.read_args(buffer, count)
    }

    fn read_args(&mut self, buffer: &[u8], mut missing: usize) -> Result<Parsed, FrameError> {
        while missing > 0 {
            self.state = State::Reading(missing);
            let Some((size, start)) = argument(buffer, self.at)? else {
                return Ok(Parsed::Incomplete);
            };
            let end = start + size;
            let reason = match size {
                _ if size > MAX_BULK => Some(CommandTooLarge::Arg(size)),
                _ if end + 2 > self.max_bytes => Some(CommandTooLarge::Bytes(self.max_bytes)),
                _ => None,
            };
            if let Some(reason) = reason {
                return Ok(self.start_skipping(start, missing, Part::Bytes(size), reason));
            }
            if !has_crlf(buffer, end)? {
                return Ok(Parsed::Incomplete);
            }
            self.args.push(start..end);
            self.at = end + 2;
            missing -= 1;
        }
        if http_guard::is_forbidden(&buffer[self.args[0].clone()]) {
            return Err(FrameError::Http);
        }
        Ok(Parsed::Command(self.at))
    }

    /// Starts to skip the command, of which `consumed` bytes are already parsed.
    fn start_skipping(
        &mut self,
        consumed: usize,
        missing: usize,
        part: Part,
        reason: CommandTooLarge,
    ) -> Parsed {
        self.args = Vec::new();
        self.state = State::Skipping { missing, part, reason };
        Parsed::Nothing(consumed)
    }

    fn skip(
        &mut self,
        buffer: &[u8],
        mut missing: usize,
        mut part: Part,
        reason: CommandTooLarge,
    ) -> Result<Parsed, FrameError> {
        let mut at = 0;
        while missing > 0 {
            part = match part {
                Part::Header => match argument(buffer, at)? {
                    None => break,
                    Some((size, start)) => {
                        at = start;
                        Part::Bytes(size)
                    }
                },
                Part::Bytes(left) => {
                    let here = left.min(buffer.len() - at);
                    at += here;
                    if here < left {
                        part = Part::Bytes(left - here);
                        break;
                    }
                    Part::End
                }
                Part::End if has_crlf(buffer, at)? => {
                    at += 2;
                    missing -= 1;
                    Part::Header
                }
                Part::End => break,
            };
        }
        self.state = State::Skipping { missing, part, reason };
        Ok(match (missing, at) {
            (0, _) => {
                self.state = State::Start;
                Parsed::Skipped(at, reason)
            }
            (_, 0) => Parsed::Incomplete,
            (_, _) => Parsed::Nothing(at),
        })
    }

    fn parse_inline(&mut self, buffer: &[u8]) -> Result<Parsed, FrameError> {
        self.is_inline = true;
        let end = buffer[self.at..].iter().position(|byte| *byte == b'\n').map(|end| self.at + end);
        let length = end.unwrap_or(buffer.len());
        if length > MAX_INLINE {
            let given = MAX_INLINE as u64 + 1;
            let limit = MAX_INLINE as u64;
            return Err(FrameError::TooLong { what: "inline", given, limit });
        }
        let Some(end) = end else {
            self.at = buffer.len();
            return Ok(Parsed::Incomplete);
        };
        let line = &buffer[..end];
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if http_guard::is_request(line) {
            return Err(FrameError::Http);
        }
        let split = inline::split(line, &mut self.line, &mut self.args);
        split.map_err(|inline::Unbalanced| FrameError::Quotes)?;
        match self.args.first() {
            None => Ok(Parsed::Nothing(end + 1)),
            Some(name) if http_guard::is_forbidden(&self.line[name.clone()]) => {
                Err(FrameError::Http)
            }
            Some(_) => Ok(Parsed::Command(end + 1)),
        }
    }
}

/// Returns the words of a truncated inline command. If it ends within quotes, they are split at every space instead.
fn truncated_inline_words(line: &[u8]) -> Vec<Vec<u8>> {
    let mut text = Vec::new();
    let mut ranges = Vec::new();
    if inline::split(line.trim_ascii_end(), &mut text, &mut ranges).is_ok() {
        return ranges.into_iter().map(|range| text[range].to_vec()).collect();
    }

    let words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    words.map(<[u8]>::to_vec).collect()
}

/// Parses the arguments of a truncated command. The missing part is described as in Redis's slow log.
pub fn parse_truncated(bytes: &[u8]) -> Vec<Vec<u8>> {
    let Some(b'*') = bytes.first() else { return truncated_inline_words(bytes) };
    let Ok(Some((count, mut at))) = length(bytes, 1, "multibulk", MAX_DECLARED_ARGS) else {
        return Vec::new();
    };
    let mut args = Vec::new();
    while args.len() < count
        && let Ok(Some((size, start))) = argument(bytes, at)
    {
        let mut arg = bytes[start..bytes.len().min(start + size)].to_vec();
        let missing = size - arg.len();
        if missing > 0 {
            arg.extend(format!("... ({missing} more bytes)").bytes());
        }
        args.push(arg);
        at = start + size + 2;
    }
    if args.len() < count {
        args.push(format!("... ({} more arguments)", count - args.len()).into_bytes());
    }
    args
}

/// Parses the argument header at offset `at`. Returns the argument's length and offset, or `None` if the header is
/// incomplete.
fn argument(buffer: &[u8], at: usize) -> Result<Option<(usize, usize)>, FrameError> {
    match buffer.get(at) {
        None => Ok(None),
        Some(b'$') => length(buffer, at + 1, "bulk", MAX_DECLARED_BYTES),
        Some(other) => Err(FrameError::NoBulk(*other)),
    }
}

/// Checks for CRLF at offset `end`. Returns false if those bytes have not arrived yet.
fn has_crlf(buffer: &[u8], end: usize) -> Result<bool, FrameError> {
    match buffer.get(end..end + 2) {
        None => Ok(false),
        Some(b"\r\n") => Ok(true),
        Some(_) => Err(FrameError::NoEnd),
    }
}

/// Parses a declared length. Returns it and the offset after its line, or `None` if the line is incomplete.
fn length(
    buffer: &[u8],
    from: usize,
    what: &'static str,
    limit: u64,
) -> Result<Option<(usize, usize)>, FrameError> {
    let mut value: u64 = 0;
    for (digits, byte) in buffer[from..].iter().enumerate() {
        match byte {
            b'0'..=b'9' if digits < MAX_HEADER => {
                value = value.saturating_mul(10).saturating_add(u64::from(byte - b'0'));
            }
            b'\r' if digits > 0 => {
                let end = from + digits + 1;
                return match buffer.get(end) {
                    None => Ok(None),
                    Some(b'\n') if value > limit => {
                        Err(FrameError::TooLong { what, given: value, limit })
                    }
                    Some(b'\n') => {
                        Ok(Some((usize::try_from(value).expect("under the limit"), end + 1)))
                    }
                    Some(_) => Err(FrameError::Length(what)),
                };
            }
            _ => return Err(FrameError::Length(what)),
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Found = Result<Vec<Vec<Vec<u8>>>, FrameError>;

    /// A size limit so low that random commands often exceed it.
    const SMALL_LIMIT: usize = 40;

    /// Parses all commands from input that arrives in pieces. A skipped command yields its error as a single word.
    fn commands(pieces: &[&[u8]]) -> Found {
        commands_of(Parser::new(SMALL_LIMIT), pieces)
    }

    fn commands_of(mut parser: Parser, pieces: &[&[u8]]) -> Found {
        let mut buffer = Vec::new();
        let mut found = Vec::new();
        for piece in pieces {
            buffer.extend_from_slice(piece);
            loop {
                match parser.parse(&buffer)? {
                    Parsed::Command(used) => {
                        let args = parser.args(&buffer);
                        found.push(args.from(0).map(<[u8]>::to_vec).collect());
                        buffer.drain(..used);
                    }
                    Parsed::Skipped(used, reason) => {
                        found.push(vec![reason.to_string().into_bytes()]);
                        buffer.drain(..used);
                    }
                    Parsed::Nothing(used) => drop(buffer.drain(..used)),
                    Parsed::Incomplete => break,
                }
            }
            assert!(
                buffer.len() <= MAX_COMMAND + MAX_HEADER,
                "{} bytes are buffered",
                buffer.len()
            );
        }
        Ok(found)
    }

    fn words(text: &str) -> Vec<Vec<u8>> {
        text.split('|').map(|word| word.as_bytes().to_vec()).collect()
    }

    #[test]
    fn parses_arrays_and_inline_commands() {
        let bytes = b"*3\r\n$3\r\nSET\r\n$0\r\n\r\n$2\r\na\n\r\nget  a\r\n\r\n*0\r\n*-1\r\nping\n";
        let found = commands(&[bytes]).unwrap();
        assert_eq!(found, [words("SET||a\n"), words("get|a"), words("ping")]);
    }

    #[test]
    fn inline_quotes_are_removed_and_must_be_balanced() {
        let found = commands(&[b"set \"a b\" 'c'\r\nget \"\\x41\"\r\n"]).unwrap();
        assert_eq!(found, [words("set|a b|c"), words("get|A")]);
        for line in ["SET \"a v\r\n", "SET 'a\n", "SET \"a\"b c\n"] {
            let error = commands(&[b"PING\n", line.as_bytes()]).unwrap_err();
            assert_eq!(error.to_string(), "Protocol error: unbalanced quotes in request");
        }
    }

    #[test]
    fn truncated_command_reports_its_missing_part() {
        let complete = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nvalue\r\n";
        for (length, text) in [
            (complete.len(), "SET|k|value"),
            (complete.len() - 4, "SET|k|val... (2 more bytes)"),
            (complete.len() - 12, "SET|k|... (1 more arguments)"),
            (14, "SET|... (2 more arguments)"),
            (2, ""),
        ] {
            let expected = if text.is_empty() { Vec::new() } else { words(text) };
            assert_eq!(parse_truncated(&complete[..length]), expected, "{length}");
        }
        assert_eq!(parse_truncated(b"get  a\r\n"), words("get|a"));
        assert_eq!(parse_truncated(b"\"set\" a 'b c'\r\n"), words("set|a|b c"));
        assert_eq!(parse_truncated(b"set a 'b c"), words("set|a|'b|c"));
    }

    #[test]
    fn http_is_rejected() {
        for bytes in [
            "POST /\r\n",
            "post\r\n",
            "Host: a\r\n",
            "GET / HTTP/1.1\r\n",
            "SET /a HTTP/1.1\r\n",
            "*1\r\n$4\r\nPost\r\n",
            "*2\r\n$5\r\nhost:\r\n$1\r\na\r\n",
        ] {
            assert_eq!(commands(&[bytes.as_bytes()]), Err(FrameError::Http), "{bytes:?}");
        }
        let in_quotes = commands(&[b"SET a \"HTTP/1.1\"\r\n"]).unwrap();
        assert_eq!(in_quotes, [words("SET|a|HTTP/1.1")]);
    }

    #[test]
    fn excessive_declared_length_is_rejected_before_its_data() {
        let error = |bytes: &[u8]| commands(&[bytes]).unwrap_err().to_string();
        assert_eq!(
            error(b"*2\r\n$3\r\nGET\r\n$1073741824\r\n"),
            "Protocol error: bulk length 1073741824 is over the limit of 536870912"
        );
        assert_eq!(
            error(b"*2147483648\r\n"),
            "Protocol error: multibulk length 2147483648 is over the limit of 2147483647"
        );
        let huge = format!("*1\r\n${}\r\n", "9".repeat(23));
        assert!(error(huge.as_bytes()).contains("over the limit"), "{huge}");
        assert_eq!(error(b"*-\r\n"), "Protocol error: invalid multibulk length");
        assert_eq!(error(b"*1\r\n$x\r\n"), "Protocol error: invalid bulk length");
        assert_eq!(error(b"*1\r\n!3\r\n"), "Protocol error: expected '$', got '!'");
        assert_eq!(
            error(b"*1\r\n$1\r\nabc"),
            "Protocol error: an argument is not followed by CRLF"
        );
        assert!(error(&[b'a'; MAX_INLINE + 1]).contains("inline length"));
    }

    #[test]
    fn oversized_command_is_skipped_and_next_one_parses() {
        let many = [b"*1048577\r\n".to_vec(), b"$1\r\na\r\n".repeat(1_048_577)].concat();
        let long = [
            b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1048577\r\n".as_slice(),
            &b"x".repeat(1_048_577),
            b"\r\n",
        ]
        .concat();
        let large = [b"*5\r\n".to_vec(), b"$6\r\n\r\nabcd\r\n".repeat(5)].concat();
        for (command, reason) in [
            (many, "1048577 arguments exceeds the limit of 1048576"),
            (long, "1048577 bytes exceeds the limit of 1048576"),
            (large, "exceeds the limit of 40 bytes"),
        ] {
            let bytes =
                [&command, b"PING\r\n".as_slice(), &command, b"*1\r\n$4\r\nPING\r\n"].concat();
            let pieces: Vec<&[u8]> = bytes.chunks(4_093).collect();
            let found = commands(&pieces).unwrap();
            let shown = |at: usize| String::from_utf8_lossy(&found[at][0]).into_owned();
            assert!(shown(0).contains(reason), "{}", shown(0));
            assert!(shown(2).contains(reason), "{}", shown(0));
            assert_eq!((found.len(), shown(1), shown(3)), (4, "PING".into(), "PING".into()));
        }
    }

    #[test]
    fn command_with_max_args_is_accepted() {
        let mut bytes = b"*1048576\r\n$4\r\nMGET\r\n".to_vec();
        bytes.extend_from_slice(&b"$1\r\na\r\n".repeat(MAX_ARGS - 1));
        let found = commands_of(Parser::default(), &[&bytes]).unwrap();
        assert_eq!((found.len(), found[0].len()), (1, MAX_ARGS));
    }

    proptest! {
        #![proptest_config(crate::core::tests::default_cases())]

        #[test]
        fn chunking_of_random_bytes_does_not_matter(
            bytes in prop::collection::vec(
                prop::sample::select(b"*$0123\r\nab \xff-\"'\\".to_vec()), 0..60),
            cut in 0usize..60,
        ) {
            let cut = cut.min(bytes.len());
            let complete = commands(&[&bytes]);
            let pieces: Vec<&[u8]> = bytes.chunks(1).collect();
            prop_assert_eq!(&complete, &commands(&[&bytes[..cut], &bytes[cut..]]));
            prop_assert_eq!(&complete, &commands(&pieces));
        }

        #[test]
        fn chunking_of_oversized_commands_does_not_matter(
            sent in prop::collection::vec(prop::collection::vec(
                prop::collection::vec(any::<u8>(), 0..20), 1..5), 0..5),
            size in 1usize..9,
        ) {
            let mut bytes = Vec::new();
            for args in &sent {
                crate::resp::codec::reply::command(&mut bytes, args);
            }
            let pieces: Vec<&[u8]> = bytes.chunks(size).collect();
            prop_assert_eq!(commands(&[&bytes]), commands(&pieces));
        }

        #[test]
        fn encoded_commands_round_trip(
            sent in prop::collection::vec(prop::collection::vec(
                prop::collection::vec(any::<u8>(), 0..20), 1..5), 0..5),
        ) {
            let mut bytes = Vec::new();
            for args in &sent {
                crate::resp::codec::reply::command(&mut bytes, args);
            }
            prop_assert_eq!(commands_of(Parser::default(), &[&bytes]), Ok(sent));
        }
    }
}
