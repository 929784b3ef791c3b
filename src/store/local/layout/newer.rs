//! Reads a state file in the layout of a newer rlock, which counts as another program's lock.
//!
//! A state file outlives its claims, so it has to say when it expires. Every later layout must therefore keep the
//! directory lock, the two copies and their header, begin its text with a [`StateEnvelope`], and read earlier layouts:
//! once the envelope has expired, this version replaces the file. Without an envelope, a state file never expires.

use std::time::Duration;

use serde::Deserialize;

use super::saved::GREATEST;
use super::state_file::Frame;
use crate::clock::wall_ms;
use crate::store::local::client::host::Host;
use crate::store::{Foreign, ForeignKind};

/// The JSON object at the start of a later layout's text. It may have more members, and anything may follow it.
#[derive(Deserialize)]
struct StateEnvelope {
    key: String,
    /// The boot id, and the store's clock at that boot.
    boot: String,
    origin_us: u64,
    #[serde(rename = "number")]
    last_token: u64,
    /// When the last lease expires on the store's clock: in the past if the key is free, absent if never.
    until_ms: Option<u64>,
}

/// The parts of a newer rlock's state file that this version can read.
pub(in crate::store::local) struct NewerState {
    /// The key, if the state file names it.
    pub(in crate::store::local) key: Option<String>,
    /// The last token, or 0 if unknown.
    pub(in crate::store::local) token: u64,
    pub(in crate::store::local) foreign: Foreign,
}

impl NewerState {
    pub(in crate::store::local) fn read(frame: &Frame, host: &Host) -> Self {
        let envelope = StateEnvelope::deserialize(&mut serde_json::Deserializer::from_slice(&frame.text));
        let envelope = envelope
            .ok()
            .filter(|found| frame.is_intact() && found.last_token.max(found.until_ms.unwrap_or(0)) < GREATEST);
        let left = envelope.as_ref().and_then(|StateEnvelope { boot, origin_us, until_ms, .. }| {
            // A different boot id may be a container's, so fall back to the wall clock, which both sides share.
            let now_ms = if *boot == host.boot { origin_us.saturating_add(host.uptime_us()) / 1000 } else { wall_ms() };
            until_ms.map(|until_ms| Duration::from_millis(until_ms.saturating_sub(now_ms)))
        });
        let foreign = Foreign {
            kind: ForeignKind::Value(format!("layout {}", frame.layout)),
            what: "the lock of a newer rlock".into(),
            value: frame.text.iter().copied().take_while(|byte| *byte != 0).collect(),
            left,
            seen: vec![Frame::encode(frame.layout, frame.generation, &frame.text)],
        };
        let (key, token) = envelope.map_or((None, 0), |envelope| (Some(envelope.key), envelope.last_token));
        Self { key, token, foreign }
    }

    pub(super) fn has_expired(&self) -> bool {
        self.foreign.left == Some(Duration::ZERO)
    }
}
