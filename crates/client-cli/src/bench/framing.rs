//! HTTP/1 response framing: parses the head and finds the end of a sized, chunked or close-delimited body.
//!
//! This replaces hyper's client because the generator takes its CPU time from the servers that it measures. Per
//! renewal, hyper's `client::conn::http1` needed 14,400 instructions instead of 4,300 (callgrind), and about 20%
//! more user and system time (19 µs instead of 16; medians of ten runs with 32 connections at opt-level 2).

use std::mem::MaybeUninit;

use thiserror::Error;

/// Maximum size of a response head.
pub(crate) const HEAD_MAX_BYTES: usize = 64 * 1024;
const MAX_HEADER_COUNT: usize = 100;
/// Maximum length of a chunk-size or trailer line.
const LINE_MAX_BYTES: usize = 8 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Head {
    pub status: u16,
    /// Length of the head in bytes.
    pub length: usize,
    pub framing: Framing,
    pub gzip: bool,
    /// Whether the connection can be reused.
    pub keep_alive: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    Length(u64),
    Chunked,
    /// The body ends when the server closes the connection.
    Close,
}

#[derive(Debug, Error, Clone, Copy, PartialEq, Eq)]
pub enum FramingError {
    #[error("the answer is not HTTP/1")]
    InvalidHead,
    #[error("the head of the answer is longer than 64 KiB")]
    HeadTooLong,
    #[error("the answer's length cannot be read")]
    Length,
    #[error("the chunks of the answer cannot be read")]
    Chunk,
}

/// Parses the response head at the start of `bytes`. Returns `None` if it is incomplete.
pub(crate) fn head(bytes: &[u8]) -> Result<Option<Head>, FramingError> {
    let mut headers = [const { MaybeUninit::uninit() }; MAX_HEADER_COUNT];
    let mut response = httparse::Response::new(&mut []);
    let parsed = httparse::ParserConfig::default()
        .parse_response_with_uninit_headers(&mut response, bytes, &mut headers)
        .map_err(|_| FramingError::InvalidHead)?;
    let httparse::Status::Complete(length) = parsed else {
        return if bytes.len() < HEAD_MAX_BYTES { Ok(None) } else { Err(FramingError::HeadTooLong) };
    };
    let status = response.code.ok_or(FramingError::InvalidHead)?;
    let mut framing = None;
    let (mut gzip, mut keep_alive) = (false, response.version == Some(1));
    for header in response.headers.iter() {
        if header.name.eq_ignore_ascii_case("content-length") && framing != Some(Framing::Chunked) {
            framing = Some(Framing::Length(decimal(header.value).ok_or(FramingError::Length)?));
        } else if header.name.eq_ignore_ascii_case("transfer-encoding") {
            framing = Some(if ends_with_token(header.value, b"chunked") {
                Framing::Chunked
            } else {
                Framing::Close
            });
        } else if header.name.eq_ignore_ascii_case("content-encoding") {
            gzip = ends_with_token(header.value, b"gzip");
        } else if header.name.eq_ignore_ascii_case("connection") {
            keep_alive = !ends_with_token(header.value, b"close")
                && (keep_alive || ends_with_token(header.value, b"keep-alive"));
        }
    }
    let framing = match status {
        100..200 | 204 | 304 => Framing::Length(0),
        _ => framing.unwrap_or(Framing::Close),
    };
    let keep_alive = keep_alive && framing != Framing::Close;
    Ok(Some(Head { status, length, framing, gzip, keep_alive }))
}

/// The `name=value` pair of the first cookie that a complete response head sets.
pub(crate) fn cookie(head: &[u8]) -> Option<&str> {
    let mut headers = std::str::from_utf8(head).ok()?.lines().filter_map(|line| line.split_once(':'));
    let (_, value) = headers.find(|(name, _)| name.eq_ignore_ascii_case("set-cookie"))?;
    value.split(';').next().map(str::trim)
}

fn decimal(value: &[u8]) -> Option<u64> {
    std::str::from_utf8(value).ok()?.trim().parse().ok()
}

fn ends_with_token(value: &[u8], token: &[u8]) -> bool {
    let value = value.trim_ascii_end();
    value.len().checked_sub(token.len()).is_some_and(|start| value[start..].eq_ignore_ascii_case(token))
}

/// Incrementally decodes a body that arrives in fragments of any size.
#[derive(Debug)]
pub(crate) enum BodyDecoder {
    Length(u64),
    Chunked(ChunkedDecoder),
    Close,
}

impl BodyDecoder {
    pub(crate) fn new(framing: Framing) -> Self {
        match framing {
            Framing::Length(length) => Self::Length(length),
            Framing::Chunked => Self::Chunked(ChunkedDecoder::default()),
            Framing::Close => Self::Close,
        }
    }

    /// Whether the whole body has been read. Always `false` for a close-delimited body.
    pub(crate) fn is_complete(&self) -> bool {
        match self {
            Self::Length(remaining) => *remaining == 0,
            Self::Chunked(chunks) => chunks.state == ChunkState::End,
            Self::Close => false,
        }
    }

    /// Consumes the prefix of `bytes` that belongs to the body and passes the decoded content to `sink`.
    /// Returns the number of bytes consumed.
    pub(crate) fn decode(
        &mut self,
        bytes: &[u8],
        mut sink: impl FnMut(&[u8]),
    ) -> Result<usize, FramingError> {
        match self {
            Self::Length(remaining) => {
                let consumed =
                    usize::try_from(*remaining).map_or(bytes.len(), |remaining| remaining.min(bytes.len()));
                sink(&bytes[..consumed]);
                *remaining -= consumed as u64;
                Ok(consumed)
            }
            Self::Chunked(chunks) => chunks.decode(bytes, sink),
            Self::Close => {
                sink(bytes);
                Ok(bytes.len())
            }
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct ChunkedDecoder {
    state: ChunkState,
    /// Bytes remaining in the chunk. In the `Size` state, the size parsed so far.
    remaining: u64,
    /// Bytes read of the current line.
    line: usize,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum ChunkState {
    #[default]
    Size,
    /// The rest of the line after the size.
    Extension,
    Content,
    /// The line break after a chunk's content.
    ContentEnd,
    /// The lines after the last chunk; an empty one ends the body.
    Trailer,
    End,
}

impl ChunkedDecoder {
    fn decode(&mut self, bytes: &[u8], mut sink: impl FnMut(&[u8])) -> Result<usize, FramingError> {
        let mut at = 0;
        while at < bytes.len() && self.state != ChunkState::End {
            if self.state == ChunkState::Content {
                let rest = &bytes[at..];
                let consumed =
                    usize::try_from(self.remaining).map_or(rest.len(), |remaining| remaining.min(rest.len()));
                sink(&rest[..consumed]);
                self.remaining -= consumed as u64;
                at += consumed;
                if self.remaining == 0 {
                    self.enter(ChunkState::ContentEnd);
                }
            } else {
                self.step(bytes[at])?;
                at += 1;
            }
        }
        Ok(at)
    }

    /// Consumes one framing byte.
    fn step(&mut self, byte: u8) -> Result<(), FramingError> {
        self.line += 1;
        match (self.state, byte) {
            _ if self.line > LINE_MAX_BYTES => return Err(FramingError::Chunk),
            (ChunkState::Size, _) if byte.is_ascii_hexdigit() => {
                let digit = char::from(byte).to_digit(16).map_or(0, u64::from);
                let shifted = self.remaining.checked_mul(16).ok_or(FramingError::Chunk)?;
                self.remaining = shifted + digit;
            }
            // A size has at least one digit.
            (ChunkState::Size, _) if self.line == 1 => return Err(FramingError::Chunk),
            (ChunkState::Size | ChunkState::Extension, b'\n') => {
                self.enter(if self.remaining == 0 { ChunkState::Trailer } else { ChunkState::Content });
            }
            (ChunkState::Size, b'\r' | b';' | b' ' | b'\t') => self.state = ChunkState::Extension,
            (ChunkState::Size, _) => return Err(FramingError::Chunk),
            (ChunkState::ContentEnd, b'\n') => {
                self.remaining = 0;
                self.enter(ChunkState::Size);
            }
            (ChunkState::ContentEnd, b'\r') if self.line == 1 => {}
            (ChunkState::ContentEnd, _) => return Err(FramingError::Chunk),
            (ChunkState::Trailer, b'\n') if self.line == 1 => self.enter(ChunkState::End),
            (ChunkState::Trailer, b'\n') => self.line = 0,
            // Do not count the CR, so that a bare CRLF is an empty line.
            (ChunkState::Trailer, b'\r') if self.line == 1 => self.line = 0,
            _ => {}
        }
        Ok(())
    }

    fn enter(&mut self, state: ChunkState) {
        self.state = state;
        self.line = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Head {
        head(text.as_bytes()).expect("valid head").expect("complete head")
    }

    #[test]
    fn head_determines_body_framing() {
        let parsed = parse("HTTP/1.1 200 OK\r\ncontent-length: 12\r\nContent-Encoding: gzip\r\n\r\n");
        assert_eq!((parsed.status, parsed.framing, parsed.gzip), (200, Framing::Length(12), true));
        assert!(parsed.keep_alive);
        let parsed = parse(
            "HTTP/1.1 200 \r\nTransfer-Encoding: chunked\r\nContent-Length: 3\r\nConnection: close\r\n\r\n",
        );
        assert_eq!((parsed.framing, parsed.keep_alive), (Framing::Chunked, false));
        assert_eq!(parse("HTTP/1.1 204 No Content\r\n\r\n").framing, Framing::Length(0));
        let parsed = parse("HTTP/1.1 200 OK\r\n\r\n");
        assert_eq!((parsed.framing, parsed.keep_alive), (Framing::Close, false));
        assert!(!parse("HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n").keep_alive);
        assert!(parse("HTTP/1.0 200 OK\r\nConnection: Keep-Alive\r\nContent-Length: 0\r\n\r\n").keep_alive);
    }

    #[test]
    fn partial_head_is_pending_and_invalid_head_is_rejected() {
        assert_eq!(head(b"HTTP/1.1 200 OK\r\nConte"), Ok(None));
        assert_eq!(head(b"SSH-2.0-OpenSSH\r\n"), Err(FramingError::InvalidHead));
        assert_eq!(head(b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n"), Err(FramingError::Length));
        let long = format!("HTTP/1.1 200 OK\r\nX: {}", "a".repeat(HEAD_MAX_BYTES));
        assert_eq!(head(long.as_bytes()), Err(FramingError::HeadTooLong));
    }

    #[test]
    fn chunked_body_decodes_at_any_fragment_size() {
        let wire = b"4\r\nWiki\r\n10;name=value\r\n0123456789abcdef\r\n0\r\nTrailer: x\r\n\r\nnext";
        for size in 1..wire.len() {
            let (mut body, mut content, mut consumed) = (BodyDecoder::new(Framing::Chunked), Vec::new(), 0);
            for piece in wire.chunks(size) {
                consumed += body.decode(piece, |bytes| content.extend_from_slice(bytes)).expect("chunks");
            }
            assert!(body.is_complete());
            assert_eq!(
                (content.as_slice(), consumed),
                (&b"Wiki0123456789abcdef"[..], wire.len() - 4),
                "fragment size {size}"
            );
        }
    }

    #[test]
    fn malformed_chunks_are_rejected() {
        for wire in [&b"\r\n"[..], b"g\r\n", b"1\r\nab\r\n", b"fffffffffffffffff\r\n"] {
            assert_eq!(
                BodyDecoder::new(Framing::Chunked).decode(wire, |_| ()),
                Err(FramingError::Chunk),
                "{wire:?}"
            );
        }
    }
}
