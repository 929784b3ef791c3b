//! Assembles one response from its bytes, however they are split.

use std::{io, mem};

use httparse::Status::{Complete, Partial};

/// The most bytes of a body that are held at once: 25,000 claims of 1.3 KiB each.
pub(crate) const LARGEST_BODY: usize = 32 << 20;
/// The most bytes of the status line and the headers: four times what common proxies allow.
const LARGEST_HEAD: usize = 64 << 10;
const MOST_HEADERS: usize = 64;

/// A whole response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

impl HttpResponse {
    /// The value of a header, whose name may be in any case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(own, _)| own.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }
}

/// The part of the response that comes next. Lengths are in bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Framing {
    #[default]
    Head,
    Body(usize),
    BodyUntilClose,
    ChunkSize,
    Chunk(usize),
    ChunkEnd,
    Trailers,
    Done,
}

#[derive(Default)]
pub(super) struct Decoder {
    unparsed: Vec<u8>,
    next: Framing,
    response: HttpResponse,
    closes: bool,
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "its reply is not HTTP")
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "it was closed")
}

impl Decoder {
    /// Parses the next bytes of the response. An empty slice means that the connection was closed.
    pub(super) fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        if bytes.is_empty() {
            if self.next != Framing::BodyUntilClose {
                return Err(closed());
            }
            self.next = Framing::Done;
            self.closes = true;
        }
        self.unparsed.extend(bytes);
        self.parse()
    }

    /// Goes on to the next response on the connection, whose first bytes may have come with the last.
    pub(super) fn begin_next(&mut self) -> io::Result<()> {
        self.next = Framing::Head;
        self.parse()
    }

    fn parse(&mut self) -> io::Result<()> {
        while let Some((count, next)) = self.step()? {
            self.unparsed.drain(..count);
            self.next = next;
        }
        if self.unparsed.len() > LARGEST_HEAD || self.response.body.len() > LARGEST_BODY {
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, "its reply is too large"));
        }
        Ok(())
    }

    /// Parses the piece of the response that `self.next` expects, such as the headers or a chunk. Returns the number of
    /// bytes consumed and the next parser state; `None` if more bytes are needed or the response is complete.
    fn step(&mut self) -> io::Result<Option<(usize, Framing)>> {
        let bytes = &self.unparsed[..];
        let mut copy = |most: usize| {
            let count = most.min(bytes.len());
            self.response.body.extend(&bytes[..count]);
            count
        };
        Ok(match self.next {
            Framing::Body(0) => Some((0, Framing::Done)),
            Framing::Chunk(0) => Some((0, Framing::ChunkEnd)),
            Framing::Done => None,
            _ if bytes.is_empty() => None,
            Framing::Head => self.head()?,
            Framing::Body(left) => Some((copy(left), Framing::Body(left.saturating_sub(bytes.len())))),
            Framing::Chunk(left) => Some((copy(left), Framing::Chunk(left.saturating_sub(bytes.len())))),
            Framing::BodyUntilClose => Some((copy(usize::MAX), self.next)),
            Framing::ChunkSize => match httparse::parse_chunk_size(bytes).map_err(|_| malformed())? {
                Complete((count, 0)) => Some((count, Framing::Trailers)),
                Complete((count, size)) => Some((count, Framing::Chunk(size.try_into().map_err(|_| malformed())?))),
                Partial => None,
            },
            Framing::ChunkEnd if bytes == b"\r" => None,
            Framing::ChunkEnd if bytes.starts_with(b"\r\n") => Some((2, Framing::ChunkSize)),
            Framing::ChunkEnd => return Err(malformed()),
            Framing::Trailers => match httparse::parse_headers(bytes, &mut [httparse::EMPTY_HEADER; MOST_HEADERS]) {
                Ok(Complete((count, _))) => Some((count, Framing::Done)),
                Ok(Partial) => None,
                Err(_) => return Err(malformed()),
            },
        })
    }

    fn head(&mut self) -> io::Result<Option<(usize, Framing)>> {
        let mut headers = [httparse::EMPTY_HEADER; MOST_HEADERS];
        let mut head = httparse::Response::new(&mut headers);
        let Complete(count) = head.parse(&self.unparsed).map_err(|_| malformed())? else { return Ok(None) };
        let headers = head.headers.iter().map(|one| (one.name.into(), String::from_utf8_lossy(one.value).into()));
        self.response.status = head.code.unwrap_or_default();
        self.response.headers = headers.collect();
        let has_value =
            |name, expected| self.response.header(name).is_some_and(|value| value.eq_ignore_ascii_case(expected));
        self.closes = head.version == Some(0) || has_value("connection", "close");
        let next = match (self.response.status, self.response.header("content-length")) {
            (100..200, _) => Framing::Head,
            (204 | 304, _) => Framing::Done,
            _ if has_value("transfer-encoding", "chunked") => Framing::ChunkSize,
            (_, Some(length)) => Framing::Body(length.parse().map_err(|_| malformed())?),
            (_, None) => Framing::BodyUntilClose,
        };
        Ok(Some((count, next)))
    }

    pub(super) fn take_response(&mut self) -> Option<HttpResponse> {
        (self.next == Framing::Done).then(|| mem::take(&mut self.response))
    }

    /// Whether [`Self::take_line`] has a line or an end to report.
    pub(super) fn has_line(&self) -> bool {
        self.next == Framing::Done || self.response.body.contains(&b'\n')
    }

    pub(super) fn take_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        let body = &mut self.response.body;
        match body.iter().position(|byte| *byte == b'\n') {
            Some(end) => Ok(Some(body.drain(..=end).collect())),
            None if self.next != Framing::Done => Ok(None),
            None if body.is_empty() => Err(closed()),
            None => Ok(Some(mem::take(body))),
        }
    }

    /// Whether the server closes the connection after the response.
    pub(super) fn closes(&self) -> bool {
        self.closes
    }

    /// Whether the connection can carry another request after the response.
    pub(super) fn is_reusable(&self) -> bool {
        !self.closes && self.unparsed.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

    #[test]
    fn a_response_may_be_split_anywhere_and_is_never_taken_early() {
        let sized = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nabc";
        for text in [sized, &format!("{CHUNKED}1;x\r\na\r\n2\r\nbc\r\n0\r\nTrailer: 1\r\n\r\n")] {
            for size in 1..=text.len() {
                let mut decoder = Decoder::default();
                for part in text.as_bytes().chunks(size) {
                    assert!(decoder.take_response().is_none() && decoder.push(&[]).is_err());
                    decoder.push(part).unwrap();
                }
                assert_eq!(decoder.take_response().unwrap().body, b"abc");
                assert!(decoder.is_reusable());
            }
        }
    }

    #[test]
    fn lines_arrive_before_the_body_ends() {
        let mut decoder = Decoder::default();
        decoder.push(b"HTTP/1.1 200 OK\r\n\r\na\nb").unwrap();
        assert_eq!([(); 2].map(|()| decoder.take_line().unwrap()), [Some(b"a\n".to_vec()), None]);
        decoder.push(&[]).unwrap();
        assert_eq!(decoder.take_line().unwrap().unwrap(), b"b");
        assert!(decoder.take_line().is_err() && !decoder.is_reusable());
    }

    proptest! {
        #[test]
        fn no_chunks_are_too_strange(body in "[0-3f;\r\nx]{1,40}") {
            let _ = Decoder::default().push(format!("{CHUNKED}{body}").as_bytes());
        }
    }
}
