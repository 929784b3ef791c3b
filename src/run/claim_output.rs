//! The claims as `acquire` and `hold` print them.

use serde::Serialize;

use super::context::RunContext;
use crate::cli::Format;
use crate::clock::ms;
use crate::exit::{Error, ExitKind};
use crate::file::output::to_stdout;
use crate::keeper::Environment;
use crate::report::{self, ClaimView, Report};
use crate::text::safe_json;
use crate::timing;

#[derive(Serialize)]
struct AcquiredView<'a> {
    /// The format version.
    v: u8,
    /// The claim references that `renew` and `release` take.
    claim: String,
    /// The first key.
    key: &'a str,
    /// The first key's fencing token, if the lock is exclusive.
    token: Option<u64>,
    /// The first key's slot, with --permits.
    slot: Option<u32>,
    /// The store, without secrets.
    store: &'a str,
    /// The length of the lease.
    ttl_ms: u64,
    /// Each key with its claim id, token and slot, as in the report of `run`.
    claims: &'a [ClaimView],
}

pub(super) fn text(context: &RunContext<'_>, report: &Report, format: Format) -> String {
    let claim = context.members.references().to_string();
    let Environment { set, unset } = context.environment();

    let lines: Vec<String> = match format {
        Format::Word => vec![claim],
        Format::Sh => {
            let exports = set.iter().map(|(name, value)| format!("export {name}='{}';", value.replace('\'', r"'\''")));
            exports.chain(unset.iter().map(|name| format!("unset {name};"))).collect()
        }
        // An env file can neither unset a variable nor hold several lines; an empty value overrides an older one.
        Format::Env => {
            let set = set.iter().map(|(name, value)| (name, if value.contains('\n') { "" } else { value }));
            set.chain(unset.iter().map(|name| (name, ""))).map(|(name, value)| format!("{name}={value}")).collect()
        }
        Format::Json => {
            let key = &report.key;
            let store = &report.store;
            let claims = &report.claims;
            let ttl_ms = ms(context.run.ttl);
            let view =
                AcquiredView { v: 1, claim, key, token: report.token, slot: report.who.slot, store, ttl_ms, claims };
            // Serializing cannot fail: the view has no map with non-string keys.
            vec![safe_json(&serde_json::to_string(&view).unwrap_or_default())]
        }
    };

    lines.join("\n") + "\n"
}

/// Writes the claims to stdout. Even a closed pipe is an error, since nobody could release claims that were not read.
pub(super) fn print(text: Vec<u8>) -> Result<(), Error> {
    let printed = report::within(timing::LONGEST_TRY, move || to_stdout(&text));
    printed.map_err(|error| ExitKind::Os.error(format!("cannot print the claim: {error}; the lock is released")))
}
