//! Decides which freezes of a key `unfreeze` ends. No clock, no I/O.

use crate::claim::freeze::Freeze;

/// Returns those of a key's `freezes` that end. `argument` has selected the key, and `all` is the option.
pub(super) fn chosen(freezes: &[Freeze], argument: &str, all: bool) -> Vec<Freeze> {
    // `freeze 'job:*'`, and then `unfreeze job:b`.
    if all || freezes.len() == 1 {
        return freezes.to_vec();
    }
    // A deploy's `unfreeze 'job:*'` leaves an operator's `freeze job:b`, and the next deploy's freeze that still waits.
    let alike = freezes.iter().filter(|freeze| freeze.argument == argument);
    alike.max_by_key(|freeze| (!freeze.is_waiting, freeze.since_ms)).cloned().into_iter().collect()
}

/// Returns the freezes that can take the place of the `chosen` one, oldest first. Two deploys that end at the same moment
/// choose the same freeze, and the slower must end the other.
pub(super) fn substitutes(freezes: &[Freeze], chosen: &[Freeze]) -> Vec<Freeze> {
    let [chosen @ Freeze { is_waiting: false, .. }] = chosen else { return Vec::new() };
    let is_alike = |it: &&Freeze| it.id != chosen.id && it.argument == chosen.argument && !it.is_waiting;
    let mut alike: Vec<_> = freezes.iter().filter(is_alike).cloned().collect();
    alike.sort_by_cached_key(|freeze| freeze.since_ms);
    alike
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::freeze;

    /// The numbers of the freezes that end. Each is an argument, with `?` in front if it waits. Later ones are newer.
    fn ended(freezes: &[&str], argument: &str, all: bool) -> Vec<u128> {
        let made = |(text, number): (&&str, u64)| Freeze {
            argument: text.trim_start_matches('?').into(),
            is_waiting: text.starts_with('?'),
            since_ms: number,
            ..freeze(number.into(), 1000 - number)
        };
        let freezes: Vec<_> = freezes.iter().zip(0..).map(made).collect();
        chosen(&freezes, argument, all).iter().map(|freeze| freeze.id.bits()).collect()
    }

    #[test]
    fn the_only_freeze_ends_or_else_the_newest_with_the_same_argument() {
        assert_eq!(ended(&["job:*"], "job:b", false), [0]);
        assert_eq!(ended(&["job:b", "job:*"], "job:*", false), [1]);
        assert_eq!(ended(&["job:*", "job:b"], "job:*", false), [0]);
        assert_eq!(ended(&["job:*", "job:*", "job:b"], "job:*", false), [1]);
        assert_eq!(ended(&["job:*", "?job:*"], "job:*", false), [0]);
        assert_eq!(ended(&["job:b", "?job:*"], "job:*", false), [1]);
        assert_eq!(ended(&["job:b", "job:*"], "*", false), [0; 0]);
        assert_eq!(ended(&["job:b", "?job:*"], "*", true), [0, 1]);
    }
}
