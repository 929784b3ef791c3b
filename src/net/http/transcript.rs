//! Lets several tasks share round trips, although each is written as one blocking request after the other.
//!
//! A task is played against its transcript, which answers the requests that have a response and fails the first that
//! has none. The missing requests of all tasks are then pipelined, and each task is played again from its start. A
//! response is only ever given to the very request that it answers.

use std::io::{self, Write as _};
use std::time::Duration;

use super::decoder::Decoder;
use super::{Exchange, HttpClient, HttpError, HttpRequest, HttpResponse, encode};
use crate::clock::BootInstant;

/// The most bytes of requests in one round trip. They must fit into the sockets' buffers, since a server stops reading
/// while its responses are not read.
const LARGEST_ROUND: usize = 64 << 10;
/// After this many requests a task goes on alone, where its deadline ends any loop.
const MOST_REQUESTS: usize = 16;

/// What a task needs next.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum TaskNeed {
    /// To be played, up to its next request.
    #[default]
    Play,
    /// The response to its last request.
    Response,
    /// To be played to its end, with its further requests sent one by one.
    Solo,
    Nothing,
}

/// One task's requests so far.
#[derive(Default)]
pub(crate) struct Transcript {
    pub(crate) need: TaskNeed,
    /// The answered requests, without their headers, since a login may be renewed.
    answered: Vec<(Vec<u8>, HttpResponse)>,
    /// How many of them this play has repeated.
    repeated: usize,
    /// The request that lacks a response: without its headers, and as it is sent.
    missing: (Vec<u8>, Vec<u8>),
}

impl Transcript {
    /// Answers `request`. Returns `None` if it is to be sent at once.
    pub(super) fn answer(&mut self, request: &HttpRequest<'_>, host: &str) -> io::Result<Option<HttpResponse>> {
        if matches!(self.need, TaskNeed::Play | TaskNeed::Solo) {
            let bare = encode(&HttpRequest { headers: &[], ..*request }, "")?;
            match self.answered.get(self.repeated) {
                Some((earlier, response)) if *earlier == bare => {
                    self.repeated += 1;
                    return Ok(Some(response.clone()));
                }
                Some(_) => self.need = TaskNeed::Nothing,
                None if self.need == TaskNeed::Solo => return Ok(None),
                None => {
                    self.missing = (bare, encode(request, host)?);
                    self.need = TaskNeed::Response;
                }
            }
        }
        Err(io::Error::other("a request among several has no response"))
    }

    /// Adds the response to the missing request. After an unusual one the task goes on alone, since it may log in,
    /// sleep or switch servers, which must happen only once.
    fn add(&mut self, response: HttpResponse) {
        let is_usual = matches!(response.status, 200 | 404 | 409);
        // A refused request has had no effect, and may succeed once an earlier task has logged in.
        if is_usual || !(400..500).contains(&response.status) {
            self.answered.push((std::mem::take(&mut self.missing).0, response));
        }
        self.need = if is_usual && self.answered.len() < MOST_REQUESTS { TaskNeed::Play } else { TaskNeed::Solo };
    }
}

impl HttpClient {
    /// Makes `transcript` answer the calls until [`Self::end_play`].
    pub(crate) fn begin_play(&mut self, transcript: Transcript) {
        self.transcript = Some(Transcript { repeated: 0, ..transcript });
    }

    pub(crate) fn end_play(&mut self) -> Transcript {
        let transcript = self.transcript.take().unwrap_or_default();
        let need = if transcript.need == TaskNeed::Response { TaskNeed::Response } else { TaskNeed::Nothing };
        Transcript { need, ..transcript }
    }

    /// Sends missing requests in one round trip. The server handles them in turn, so each response has `timeout`.
    ///
    /// Only a connection that has been kept open carries several requests. Without one, the tasks go on alone.
    pub(crate) fn send_round(&mut self, transcripts: &mut [Transcript], timeout: Duration) -> Result<(), HttpError> {
        let waiting = transcripts.iter_mut().filter(|transcript| transcript.need == TaskNeed::Response);
        let Some(stream) = self.idle.take().filter(|idle| !idle.is_stale()) else {
            waiting.for_each(|transcript| transcript.need = TaskNeed::Solo);
            return Ok(());
        };
        let mut requests = Vec::new();
        let mut round = Vec::new();
        for transcript in waiting {
            if !round.is_empty() && requests.len() + transcript.missing.1.len() > LARGEST_ROUND {
                break;
            }
            requests.extend(&transcript.missing.1);
            round.push(transcript);
        }

        let mut exchange = Exchange { stream, member: self.member().into(), decoder: Decoder::default() };
        exchange.stream.set_deadline(BootInstant::now() + timeout);
        exchange.stream.write_all(&requests).map_err(|err| self.failed(err, true))?;
        for transcript in round {
            exchange.stream.set_deadline(BootInstant::now() + timeout);
            let response = exchange.decoder.begin_next().and_then(|()| exchange.whole_response());
            transcript.add(response.map_err(|err| self.failed(err, true))?);
            // A server that closes the connection handles none of the later requests.
            if exchange.decoder.closes() {
                return Ok(());
            }
        }
        self.idle = exchange.decoder.is_reusable().then_some(exchange.stream);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(body: &'static str) -> HttpRequest<'static> {
        HttpRequest { method: "PUT", path: "/", headers: &[], body: body.as_bytes() }
    }

    /// The transcript of a request with the body `first`, which has got this `status`.
    fn after(status: u16) -> Transcript {
        let mut transcript = Transcript::default();
        assert!(transcript.answer(&put("first"), "host").is_err());
        let mut response = HttpResponse::default();
        response.status = status;
        transcript.add(response);
        transcript
    }

    #[test]
    fn a_response_is_given_only_to_its_own_request() {
        assert!(after(200).answer(&put("first"), "host").unwrap().is_some());
        for status in [200, 500] {
            let mut transcript = after(status);
            assert!(["other", "first"].iter().all(|body| transcript.answer(&put(body), "host").is_err()));
            assert!(transcript.need == TaskNeed::Nothing);
        }
    }

    #[test]
    fn only_a_refused_request_is_sent_again() {
        for (status, is_sent) in [(200, false), (409, false), (500, false), (401, true), (429, true)] {
            assert_eq!(after(status).answer(&put("first"), "host").unwrap().is_none(), is_sent, "{status}");
        }
    }
}
