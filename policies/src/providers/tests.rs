//! Lists of keys in any order: only the key that a wrap names opens it.

use super::*;
use proptest::prelude::*;

type Plain = (u8, String, Option<u8>);

fn key((kind, name, mark): &Plain) -> Key<'_, u8, u8> {
    Key { kind: *kind, name, mark: *mark }
}

/// There are few kinds, names and marks, so that keys often match.
fn plain() -> impl Strategy<Value = Plain> {
    (0u8..3, "[ab]?", proptest::option::weighted(0.8, 0u8..3))
}

/// The key in a wrap always has a mark.
fn wanted() -> impl Strategy<Value = Plain> {
    (0u8..3, "[ab]?", (0u8..3).prop_map(Some))
}

proptest! {
    #[test]
    fn only_the_key_named_in_a_wrap_opens_it(
        list in proptest::collection::vec(plain(), 0..8),
        wrap in wanted(),
    ) {
        let keys: Vec<_> = list.iter().map(key).collect();
        let opens = |other: &Plain| {
            other.0 == wrap.0 && other.1 == wrap.1 && (other.2.is_none() || other.2 == wrap.2)
        };
        match match_key(&key(&wrap), &keys) {
            KeyMatch::Place(place) => {
                prop_assert!(opens(&list[place]));
                prop_assert!(!list[..place].iter().any(opens), "the first match is returned");
            }
            KeyMatch::OtherKey(place) => {
                prop_assert!(!list.iter().any(opens));
                prop_assert_eq!((list[place].0, &list[place].1), (wrap.0, &wrap.1));
            }
            KeyMatch::NotConfigured => {
                prop_assert!(!list.iter().any(|one| one.0 == wrap.0 && one.1 == wrap.1));
            }
        }
    }

    /// A migration reorders keys. Every wrap that could be opened still opens with the same key.
    #[test]
    fn order_and_extra_keys_do_not_change_the_matching_key(
        list in proptest::collection::vec(plain(), 1..8).prop_shuffle(),
        more in proptest::collection::vec(plain(), 0..4),
        wrap in wanted(),
        turn in 0usize..8,
    ) {
        let keys: Vec<_> = list.iter().map(key).collect();
        let mut other = list.clone();
        other.rotate_left(turn % list.len());
        other.extend(more.iter().filter(|one| (one.0, &one.1) != (wrap.0, &wrap.1)).cloned());
        let others: Vec<_> = other.iter().map(key).collect();
        let named = |found: KeyMatch, list: &[Plain]| match found {
            KeyMatch::Place(place) => Some(list[place].clone()),
            _ => None,
        };
        let before = named(match_key(&key(&wrap), &keys), &list);
        let after = named(match_key(&key(&wrap), &others), &other);
        prop_assert_eq!(before.is_some(), after.is_some());
        if let (Some(before), Some(after)) = (before, after) {
            prop_assert_eq!((before.0, before.1), (after.0, after.1));
        }
    }

    /// A key with the same name but another mark, or of another provider, never matches.
    #[test]
    fn keys_with_another_name_or_mark_never_match(
        list in proptest::collection::vec(plain(), 0..8),
        wrap in wanted(),
    ) {
        let strangers: Vec<_> = list
            .iter()
            .filter(|one| one.2.is_some() && **one != wrap)
            .map(key)
            .collect();
        prop_assert!(!matches!(match_key(&key(&wrap), &strangers), KeyMatch::Place(_)));
    }

    #[test]
    fn wrap_is_current_only_if_it_names_the_first_key(first in wanted(), wrap in wanted()) {
        prop_assert_eq!(is_current(&key(&wrap), &key(&first)), wrap == first);
    }
}

#[test]
fn unsealed_keys_need_both_consents() {
    for (vault_unsealed, sealing_none) in [(false, false), (true, false), (false, true)] {
        assert!(!Consents { vault_unsealed, sealing_none }.allow_clear());
    }
    assert!(Consents { vault_unsealed: true, sealing_none: true }.allow_clear());
}
