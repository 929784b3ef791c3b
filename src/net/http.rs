//! An HTTP/1.1 client for a cluster whose members all take every request.
//!
//! It is built on a parser (`httparse`) rather than a whole client (`ureq`) because one thread waits on several
//! responses at once, and resumes them after a timeout or a cancel. A blocking client's reader can do neither.

mod decoder;
mod transcript;

use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use nix::poll::PollFlags;

use self::decoder::Decoder;
pub use self::decoder::HttpResponse;
pub(crate) use self::decoder::LARGEST_BODY;
pub(crate) use self::transcript::{TaskNeed, Transcript};
use super::cancel::Cancel;
use super::dial::{Dialer, Endpoint};
use super::extended_wait;
use super::stream::{Abort, Stream, ready};
use super::tls::{TlsChecks, TlsClient, TlsFiles};
use crate::clock::{BootInstant, ServerClock, ms};

/// One request.
#[derive(Clone, Copy)]
pub struct HttpRequest<'a> {
    /// The HTTP method, such as `GET` or `PUT`.
    pub method: &'a str,
    /// The path and the query, percent-encoded.
    pub path: &'a str,
    /// The header names and values, other than `Host` and `Content-Length`.
    pub headers: &'a [(&'a str, &'a str)],
    /// The body, which may be empty.
    pub body: &'a [u8],
}

/// Why there is no response.
#[derive(Debug)]
pub struct HttpError {
    /// The host and port of the cluster member that was tried last.
    pub member: String,
    /// Whether the request may have reached the server.
    pub is_sent: bool,
    /// The underlying error: `InvalidInput` for unusable TLS files or headers, `QuotaExceeded` if the host lacks the
    /// resources to read those files, `InvalidData` if the member does not speak HTTP, `FileTooLarge` if its reply
    /// exceeds a limit. It may wrap a timeout, a cancellation or a TLS failure.
    pub cause: io::Error,
}

/// `host:port`, with an IPv6 address in brackets.
pub fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

struct HttpOrigin {
    host: String,
    authority: String,
    dialer: Dialer,
}

/// Sends requests to one server of a cluster until that fails, and then to the next. It never repeats a request that
/// was sent.
pub struct HttpClient {
    /// The cluster's members, with the member in use first.
    members: Vec<HttpOrigin>,
    tls: Option<TlsClient>,
    idle: Option<Stream>,
    round_trip: Option<Duration>,
    /// The server's clock, estimated from the `Date` headers of its responses.
    pub(crate) clock: ServerClock,
    /// What answers the calls while a task is played.
    transcript: Option<Transcript>,
}

impl HttpClient {
    /// A client for at least one host and port. It connects at its first request.
    pub fn new(members: &[(String, u16)], tls: Option<TlsFiles>, cancel: &Cancel) -> Self {
        let tls = tls.map(|files| TlsClient::new(files, TlsChecks::default(), cancel));
        let origin = |(host, port): &(String, u16)| HttpOrigin {
            host: host.clone(),
            authority: authority(host, *port),
            dialer: Dialer::new(Endpoint::Tcp { host: host.clone(), port: *port }, cancel.clone()),
        };
        Self::of(members.iter().map(origin).collect(), tls)
    }

    fn of(members: Vec<HttpOrigin>, tls: Option<TlsClient>) -> Self {
        Self { members, tls, idle: None, round_trip: None, clock: ServerClock::default(), transcript: None }
    }

    /// A client for the server on a unix socket.
    pub(crate) fn on_socket(path: &Path, cancel: &Cancel) -> Self {
        let dialer = Dialer::new(Endpoint::Unix(path.into()), cancel.clone());
        let origin = HttpOrigin { host: "localhost".into(), authority: "localhost".into(), dialer };
        Self::of(vec![origin], None)
    }

    /// The same client with other settings for TLS.
    pub(crate) fn with_tls(self, tls: Option<TlsClient>) -> Self {
        Self { tls, ..self }
    }

    /// How long the last answered [`Self::call`] took, without connecting.
    pub fn round_trip(&self) -> Option<Duration> {
        self.round_trip
    }

    /// Whether the next call goes over a connection that has answered before.
    pub fn is_up(&self) -> bool {
        self.idle.is_some()
    }

    /// Switches to the next cluster member, for instance because the current member reports that it has no leader.
    pub fn next_member(&mut self) {
        self.idle = None;
        self.members[0].dialer.next_address();
        self.members.rotate_left(1);
    }

    /// The host and port of the cluster member in use.
    pub(crate) fn member(&self) -> &str {
        &self.members[0].authority
    }

    /// Switches to the cluster member that follows `member` in the list.
    pub(crate) fn pass(&mut self, member: &str) {
        let count = self.members.iter().position(|origin| origin.authority == member).map_or(0, |at| at + 1);
        self.members.rotate_left(count);
    }

    /// Sends a request and reads the whole response before `deadline`. The connection is kept for the next call.
    pub fn call(&mut self, request: &HttpRequest<'_>, deadline: BootInstant) -> Result<HttpResponse, HttpError> {
        if let Some(transcript) = &mut self.transcript
            && let member = &self.members[0].authority
            && let Some(answer) = transcript.answer(request, member).transpose()
        {
            return answer.map_err(|cause| HttpError { member: member.clone(), is_sent: true, cause });
        }
        let stream = self.idle.take().filter(|idle| !idle.is_stale()).map_or_else(|| self.connect(deadline), Ok)?;
        let sent = BootInstant::now();
        let mut exchange = self.send(stream, request, deadline).map_err(|err| self.failed(err, true))?;
        let response = exchange.whole_response().map_err(|err| self.failed(err, true))?;
        let received = BootInstant::now();
        self.round_trip = Some(received.since(sent));
        if let Some(date_ms) = date_ms(&response) {
            self.clock.note(date_ms, Duration::from_secs(1) + received.since(sent), received);
        }
        self.idle = exchange.decoder.is_reusable().then_some(exchange.stream);
        Ok(response)
    }

    /// Sends a request whose response takes long, on a connection of its own.
    pub fn begin(&mut self, request: &HttpRequest<'_>, deadline: BootInstant) -> Result<Exchange, HttpError> {
        if self.idle.as_ref().is_none_or(Stream::is_stale) {
            let stream = self.connect(deadline)?;
            return self.send(stream, request, deadline).map_err(|err| self.failed(err, true));
        }
        // Do not switch to another cluster member if this fails: a member that refuses new connections may still serve
        // the open one.
        let exchange =
            extended_wait::without(|| self.dial(deadline)).and_then(|stream| self.send(stream, request, deadline));
        exchange.map_err(|cause| HttpError { member: self.members[0].authority.clone(), is_sent: true, cause })
    }

    fn send(&self, mut stream: Stream, request: &HttpRequest<'_>, deadline: BootInstant) -> io::Result<Exchange> {
        let member = self.members[0].authority.clone();
        stream.set_deadline(deadline);
        stream.write_all(&encode(request, &member)?)?;
        Ok(Exchange { stream, member, decoder: Decoder::default() })
    }

    /// Connects to the first cluster member that accepts, trying each once. An unresponsive member uses up the time,
    /// and is tried last next time.
    fn connect(&mut self, deadline: BootInstant) -> Result<Stream, HttpError> {
        let mut untried = self.members.len();
        loop {
            untried -= 1;
            match self.dial(deadline).map_err(|err| self.failed(err, false)) {
                Err(error) if untried > 0 && Abort::of(&error.cause).is_none() && !deadline.left().is_zero() => {}
                result => return result,
            }
        }
    }

    fn dial(&mut self, deadline: BootInstant) -> io::Result<Stream> {
        let HttpOrigin { host, dialer, .. } = &mut self.members[0];
        let session = self.tls.as_mut().map(|tls| tls.session(host, deadline)).transpose()?;
        let mut stream = dialer.dial(deadline)?;
        if let Some(session) = session {
            stream.start_tls(session);
            stream.handshake(deadline)?;
        }
        Ok(stream)
    }

    /// Builds the error for a failed request, and switches to the next cluster member unless the request was cancelled.
    fn failed(&mut self, cause: io::Error, is_sent: bool) -> HttpError {
        let member = self.members[0].authority.clone();
        if Abort::of(&cause) != Some(Abort::Cancelled) {
            self.next_member();
        }
        HttpError { member, is_sent, cause }
    }
}

/// When the server sent the response, rounded down to a second.
fn date_ms(response: &HttpResponse) -> Option<u64> {
    httpdate::parse_http_date(response.header("date")?).ok()?.duration_since(UNIX_EPOCH).ok().map(ms)
}

fn encode(&HttpRequest { method, path, headers, body }: &HttpRequest<'_>, host: &str) -> io::Result<Vec<u8>> {
    let mut bytes = format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: rlock\r\n").into_bytes();
    for (name, value) in headers {
        if value.contains(char::is_control) {
            let why = format!("the value for {name} has a line break or another control character; remove it");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }
        write!(bytes, "{name}: {value}\r\n")?;
    }
    write!(bytes, "Content-Length: {}\r\n\r\n", body.len())?;
    bytes.extend(body);
    Ok(bytes)
}

/// A request whose response is still arriving. Reading may resume after a timeout or a cancel.
pub struct Exchange {
    stream: Stream,
    member: String,
    decoder: Decoder,
}

impl Exchange {
    /// The whole response; `None` if it is not complete at `deadline`.
    pub fn response(&mut self, deadline: BootInstant) -> Result<Option<HttpResponse>, HttpError> {
        self.stream.listen_until(deadline);
        self.read(|decoder| Ok(decoder.take_response()))
    }

    /// The next line of the body, whatever the status; `None` if there is none at `deadline`. The body's end is an
    /// error.
    pub fn line(&mut self, deadline: BootInstant) -> Result<Option<Vec<u8>>, HttpError> {
        self.stream.listen_until(deadline);
        self.read(Decoder::take_line)
    }

    /// Reads the response by the stream's deadline.
    fn whole_response(&mut self) -> io::Result<HttpResponse> {
        let response = self.read(|decoder| Ok(decoder.take_response())).map_err(|error| error.cause)?;
        response.ok_or_else(|| Abort::Late.into())
    }

    fn read<T>(&mut self, take: fn(&mut Decoder) -> io::Result<Option<T>>) -> Result<Option<T>, HttpError> {
        let mut buffer = [0; 8192];
        loop {
            if let Some(taken) = take(&mut self.decoder).map_err(|err| self.error(err))? {
                return Ok(Some(taken));
            }
            match self.stream.read(&mut buffer).and_then(|count| self.decoder.push(&buffer[..count])) {
                Err(err) if Abort::of(&err) == Some(Abort::Late) => return Ok(None),
                result => result.map_err(|err| self.error(err))?,
            }
        }
    }

    fn error(&self, cause: io::Error) -> HttpError {
        HttpError { member: self.member.clone(), is_sent: true, cause }
    }
}

/// The index of an exchange that has something to read or has ended; `None` at `until`. Fails only on a cancel.
pub fn first_ready(exchanges: &[&Exchange], cancel: &Cancel, until: BootInstant) -> io::Result<Option<usize>> {
    let polled: Vec<_> = exchanges.iter().map(|one| (&one.stream as &dyn AsFd, PollFlags::POLLIN)).collect();
    loop {
        let first = exchanges.iter().position(|one| one.decoder.has_line() || one.stream.is_stale());
        if first.is_some() || !ready(&polled, cancel, until)? {
            return Ok(first);
        }
    }
}
