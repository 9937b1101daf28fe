//! Plaintext HTTP/2 clients: a complete one, and one that leaves every frame to the test.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::clients::{ClientResponse, FailoverClient, client_runtime};
use crate::http::Request;

const TIMEOUT: Duration = Duration::from_secs(60);
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const CANCEL: u32 = 8;
const SETTINGS_INITIAL_WINDOW_SIZE: u16 = 4;

impl Request {
    /// Sends the request on a new HTTP/2 connection.
    pub fn expect_http2(&self, addr: SocketAddr) -> ClientResponse {
        let response = client_runtime().block_on(FailoverClient::http2(TIMEOUT).send(addr, self));
        response.unwrap_or_else(|error| panic!("{} {}: {error}", self.method(), self.path()))
    }
}

#[derive(Debug)]
pub struct Frame {
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
    pub payload: Vec<u8>,
}

impl Frame {
    pub const DATA: u8 = 0;
    pub const HEADERS: u8 = 1;
    pub const RST_STREAM: u8 = 3;
    pub const SETTINGS: u8 = 4;
    pub const PING: u8 = 6;
    pub const GOAWAY: u8 = 7;
    pub const WINDOW_UPDATE: u8 = 8;

    pub fn ends_stream(&self) -> bool {
        matches!(self.kind, Self::DATA | Self::HEADERS) && self.flags & END_STREAM != 0
    }
}

/// A connection that acknowledges nothing and never opens a window unless the test does.
pub struct FrameConnection {
    socket: TcpStream,
    addr: SocketAddr,
    next_stream: u32,
}

impl FrameConnection {
    /// `window` is the number of body bytes that the node may send on each stream.
    pub fn open(addr: SocketAddr, window: u32) -> Self {
        let mut socket = TcpStream::connect(addr).expect("connect");
        socket.set_nodelay(true).expect("set TCP_NODELAY");
        socket.set_read_timeout(Some(TIMEOUT)).expect("set read timeout");
        socket.write_all(PREFACE).expect("send preface");
        let mut connection = Self { socket, addr, next_stream: 1 };
        let settings = [&SETTINGS_INITIAL_WINDOW_SIZE.to_be_bytes()[..], &window.to_be_bytes()].concat();
        connection.write(Frame::SETTINGS, 0, 0, &settings);
        connection
    }

    /// Returns the stream ID. The body must fit into one frame.
    pub fn send(&mut self, request: &Request) -> u32 {
        let stream = self.send_head(request);
        self.write(Frame::DATA, END_STREAM, stream, request.content());
        stream
    }

    /// Opens a stream without ending the request.
    pub fn send_head(&mut self, request: &Request) -> u32 {
        let (stream, authority) = (self.next_stream, self.addr.to_string());
        self.next_stream += 2;
        let pseudo = [
            (":method", request.method()),
            (":scheme", "http"),
            (":authority", &authority),
            (":path", request.path()),
        ];
        let headers = request.headers().iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let mut block = Vec::new();
        for (name, value) in pseudo.into_iter().chain(headers) {
            // A literal field without indexing (RFC 7541, 6.2.2).
            block.push(0);
            for text in [&name.to_ascii_lowercase(), value] {
                assert!(text.len() < 127, "{text} needs a multi-byte length");
                block.push(text.len() as u8);
                block.extend(text.as_bytes());
            }
        }
        self.write(Frame::HEADERS, END_HEADERS, stream, &block);
        stream
    }

    pub fn reset(&mut self, stream: u32) {
        self.write(Frame::RST_STREAM, 0, stream, &CANCEL.to_be_bytes());
    }

    pub fn open_window(&mut self, stream: u32, bytes: u32) {
        self.write(Frame::WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes());
    }

    /// Waits until the node has read all frames sent so far.
    pub fn ping(&mut self) {
        self.write(Frame::PING, 0, 0, &[0; 8]);
        self.wait_for(|frame| frame.kind == Frame::PING && frame.flags & ACK != 0);
    }

    /// Discards frames until one matches.
    pub fn wait_for(&mut self, matches: impl Fn(&Frame) -> bool) -> Frame {
        loop {
            let frame = self.read().expect("the expected frame");
            if matches(&frame) {
                return frame;
            }
        }
    }

    /// Returns the remaining frames once the node closes the connection.
    pub fn read_to_end(&mut self) -> Vec<Frame> {
        let mut frames = Vec::new();
        loop {
            match self.read() {
                Ok(frame) => frames.push(frame),
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return frames,
                Err(error) => panic!("the connection was not closed cleanly: {error}"),
            }
        }
    }

    fn read(&mut self) -> io::Result<Frame> {
        let mut head = [0; 9];
        self.socket.read_exact(&mut head)?;
        let [l0, l1, l2, kind, flags, stream @ ..] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, l0, l1, l2]) as usize];
        self.socket.read_exact(&mut payload)?;
        Ok(Frame { kind, flags, stream: u32::from_be_bytes(stream), payload })
    }

    fn write(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let length = (payload.len() as u32).to_be_bytes();
        let frame = [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat();
        self.socket.write_all(&frame).expect("send frame");
    }
}
