//! Advises on another program's key whose name is not a valid key for rlock. The user cannot change that name.

use super::StoreSettings;
use crate::cli::TaskArgs;
use crate::exit::{Error, ExitKind};
use crate::key::Key;
use crate::store::OtherKey;
use crate::text::shown;

/// Fails with 64 if `task` looks at or removes such a key, and the store has a command of its own to delete it.
pub(super) fn refuse_unusable(task: &TaskArgs, store: &StoreSettings) -> Result<(), Error> {
    let names = match task {
        TaskArgs::Inspect { keys, .. } | TaskArgs::Ttl { keys, .. } => keys,
        TaskArgs::ForceRelease(args) => &args.keys,
        _ => return Ok(()),
    };
    let may_be_foreign = |name: &&str| (1..=OtherKey::LONGEST_NAME).contains(&name.len()) && !name.contains(":rlock1:");
    let refusal = |name: &str| {
        let why = Key::parse(name).err()?;
        // Leave out the advice to write the key differently.
        let fault = why.split(';').next()?;
        let command = store.url.removal_command(name, &store.options)?;
        Some(format!(
            "the key `{}` {fault}, so rlock cannot use it; if it is another program's lock, and not data, remove it \
             with: {command}",
            shown(name, 40)
        ))
    };
    let refused = names.iter().filter_map(|name| name.to_str()).filter(may_be_foreign).find_map(refusal);
    refused.map_or(Ok(()), |text| Err(ExitKind::Usage.error(text)))
}
