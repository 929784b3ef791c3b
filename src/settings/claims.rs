//! Resolves the claims that `renew`, `release` and `force-release` are given.

use std::ffi::OsString;
use std::time::Duration;

use super::ForceReleaseSettings;
use super::given::Given;
use crate::claim::ClaimId;
use crate::cli::ForceRelease;
use crate::exit::{Error, ExitKind};
use crate::key::Key;
use crate::lock::inherited::ClaimList;
use crate::suggestion;
use crate::text::{shown, stray};

pub(super) fn to_renew(word: &OsString) -> Result<ClaimList, Error> {
    let given = Given::from_cli("the word", word);
    let claims = ClaimList::parse(given.utf8()?).filter(|claims| !claims.0.is_empty());
    claims.ok_or_else(|| not_a_claim(&given, |key| format!("see: {}", suggestion::command("inspect", &[key]))))
}

pub(super) fn to_release(word: &OsString) -> Result<ClaimList, Error> {
    let given = Given::from_cli("the word", word);
    let advice =
        |key: &str| format!("to free a key without its claim: {}", suggestion::command("force-release", &[key]));
    ClaimList::parse(given.utf8()?).ok_or_else(|| not_a_claim(&given, advice))
}

/// Builds the error for an argument that is not a claim. `for_key` supplies the advice if it looks like a key.
fn not_a_claim(given: &Given<'_>, for_key: impl Fn(&str) -> String) -> Error {
    let text = given.text.to_string_lossy();
    let hint = match stray(text.trim()) {
        Some(what) => format!("; it {what}"),
        None if ClaimId::parse(&text).is_some() => "; add @ and the key".into(),
        None if Key::parse(&text).is_ok() && !text.contains('@') => format!("; {}", for_key(&text)),
        None => String::new(),
    };
    given.error(&format!("`{}` is not a claim; give ID@KEY, as `rlock acquire` printed it{hint}", given.shown()))
}

/// Resolves the settings of `force-release`. If `keys` is empty, `--claim` must name the keys, as `ID@KEY`.
pub(super) fn force_release(
    args: &ForceRelease,
    keys: Vec<Key>,
    wait: Option<Duration>,
) -> Result<ForceReleaseSettings, Error> {
    let text = |text: &Option<OsString>| text.as_ref().map(|text| text.to_string_lossy().into_owned());
    let mut settings = ForceReleaseSettings {
        keys,
        claim: None,
        references: ClaimList::default(),
        reason: text(&args.reason),
        label: text(&args.label),
        yes: args.yes,
        now: args.now,
        wait,
    };
    let Some(word) = &args.claim else { return Ok(settings) };
    let given = Given::from_cli("--claim", word);
    settings.claim = ClaimId::parse(word.trim());
    if settings.claim.is_none() {
        let why = "is not a claim; give the 32 hexadecimal digits that `rlock inspect` shows, or ID@KEY";
        let references = given.parse(|text| ClaimList::parse(text).filter(|claims| !claims.0.is_empty()), why)?;
        settings.references = on_keys(references, &settings.keys)?;
        settings.keys = settings.references.0.iter().map(|(_, key)| key.clone()).collect();
    }
    if settings.keys.is_empty() {
        return Err(given.error("names no key; give the key too, or ID@KEY"));
    }
    Ok(settings)
}

/// Keeps the `references` that are on one of `keys`, or all if `keys` is empty. Fails if a key has no reference.
fn on_keys(mut references: ClaimList, keys: &[Key]) -> Result<ClaimList, Error> {
    if let Some(key) = keys.iter().find(|key| references.on(key).next().is_none()) {
        let key = shown(key.as_str(), 40);
        return Err(ExitKind::Usage.error(format!("--claim is for another key than `{key}`; leave the key out")));
    }
    references.0.retain(|(_, key)| keys.is_empty() || keys.contains(key));
    Ok(references)
}
