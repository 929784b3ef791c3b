//! Reads the setting `command`. No error has a part of its value, which may be secret.

use std::ops::RangeInclusive;

use toml::de::DeValue;

use crate::settings::Command;
use crate::settings::table::COMMAND;
use crate::store::glob;

/// Converts the TOML `value` in the table with this `name`, or says what is wrong with it.
pub(super) fn read(name: &str, value: &DeValue<'_>) -> Result<Command, String> {
    if glob::literal(name).is_none() {
        return Err(
            "`command` belongs to one key, but this section's name is a pattern; put it in the key's own section, \
                    and escape any *, ? or [ of that key, as in [keys.'job\\[1]']"
                .into(),
        );
    }
    let wrong = |what: &str| format!("`command` {what}; write for example: {}", COMMAND.example());
    let words = match value {
        DeValue::String(line) => Some(vec![&**line]),
        DeValue::Array(words) => words.iter().map(|word| word.get_ref().as_str()).collect(),
        _ => None,
    };
    let words = words.ok_or_else(|| wrong("must be a list of strings, or a shell command in quotes"))?;
    if words.first().is_none_or(|first| first.trim().is_empty()) {
        return Err(wrong("names no program"));
    }
    if words.iter().any(|word| word.contains('\0')) {
        return Err("`command` has a NUL character, which no program can be given; remove it".into());
    }
    Ok(if value.is_str() {
        Command::Shell(words[0].into())
    } else {
        Command::Argv(words.into_iter().map(Into::into).collect())
    })
}

/// The indices of the `lines` of a `command` whose array or string includes the line at `index`. `None` if there is no
/// such command, or if it is not clear where that ends.
pub(super) fn lines_around(lines: &[String], index: usize) -> Option<RangeInclusive<usize>> {
    let (first, value) = (0..=index).rev().find_map(|at| Some((at, value_in(&lines[at])?)))?;
    let (opening, closing) = [("[", "]"), ("\"\"\"", "\"\"\""), ("'''", "'''")]
        .into_iter()
        .find(|(opening, _)| value.starts_with(opening))?;
    let is_end = |text: &str| match opening {
        // A bracket in the middle of a line is part of an argument, unless a comment follows it.
        "[" => text.split('#').any(|part| part.trim_end().ends_with(closing)),
        _ => text.contains(closing),
    };
    let mut texts = [&value[opening.len()..]].into_iter().chain(lines[first + 1..].iter().map(String::as_str));
    let last = first + texts.position(is_end)?;
    let has_header = lines[first..=last].iter().any(|line| line.contains("[keys"));
    (index <= last && !has_header).then_some(first..=last)
}

/// The text after `command =`, if `line` begins with that.
fn value_in(line: &str) -> Option<&str> {
    Some(line.trim_start().strip_prefix(COMMAND.name())?.trim_start().strip_prefix('=')?.trim_start())
}
