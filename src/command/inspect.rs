//! `rlock inspect`: who holds a key, and who waits for it.

use super::{Client, json};
use crate::exit::{Code, Exit};
use crate::key::Key;
use crate::report::KeyView;
use crate::settings::Settings;

/// Prints what is known of each key. 1 when one of them is free.
pub fn inspect(settings: &Settings, keys: &[Key]) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let looks = client.looks(keys)?;
    let name = client.name();
    let views: Vec<KeyView> =
        keys.iter().zip(&looks).map(|(key, look)| KeyView::new(key.as_str(), &name, look)).collect();
    let text = if settings.output.json {
        views.iter().map(json).collect::<anyhow::Result<String>>()?
    } else {
        views.iter().map(KeyView::block).collect::<Vec<_>>().join("\n")
    };
    client.print(&text)?;
    let one_is_free = views.iter().any(|view| view.free);
    if one_is_free {
        client.say_where();
    }
    client.hint_at_list(keys.iter().zip(&looks).filter(|(_, look)| look.is_unknown()).map(|(key, _)| key));
    Ok(Exit::Code(if one_is_free { Code::No.number() } else { Code::Ok.number() }))
}
