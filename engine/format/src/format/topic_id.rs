//! Topic ids as Kafka prints them: 128 bits in URL-safe base64 without padding, 22 characters (KIP-516).
//!
//! Topics have no id in Kafka before 2.8, or with an inter-broker protocol of such a version. Thalweg derives
//! one from the name, which is the same in every log directory and at every startup. It is not stored in a
//! file, because Kafka assigns its own id later, and would not serve a partition that has another.

use std::hash::Hasher as _;

use super::Malformed;
use siphasher::sip128::{Hasher128 as _, SipHasher24};
use uuid::{Uuid, Variant};

const FORMAT: &str = "topic id";
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const CHARS: usize = 22;

/// Kafka reserves the ids below this value for special purposes (KIP-858).
const RESERVED_IDS: u128 = 100;

/// Formats `id` as 22 characters.
pub fn format(id: Uuid) -> String {
    let bits = id.as_u128();
    // The last character carries 2 bits, all others 6.
    let digit = |n: usize| if n + 1 < CHARS { bits >> (122 - 6 * n) } else { bits << 4 } & 63;
    (0..CHARS).map(|n| char::from(ALPHABET[digit(n) as usize])).collect()
}

/// Parses an id. Like Kafka, it accepts `==` padding and ignores the 4 surplus bits of the last character.
pub fn parse(text: &str) -> Result<Uuid, Malformed> {
    let digits = text.strip_suffix("==").unwrap_or(text).as_bytes();
    if digits.len() != CHARS {
        let found: String = text.chars().take(CHARS + 3).collect();
        let expected = format!("{CHARS} base64url characters");
        return Err(Malformed::byte(FORMAT, 0, expected, format!("{found:?}")));
    }
    let mut bits = 0u128;
    for (at, digit) in digits.iter().enumerate() {
        let Some(value) = ALPHABET.iter().position(|letter| letter == digit) else {
            let found = format!("{:?}", char::from(*digit));
            return Err(Malformed::byte(FORMAT, at, "a base64url character", found));
        };
        bits = if at + 1 < CHARS { bits << 6 | value as u128 } else { bits << 2 | (value >> 4) as u128 };
    }
    Ok(Uuid::from_u128(bits))
}

/// A new topic id from 16 random bytes. `None` if Kafka would generate another: for reserved ids, and for ids
/// whose text starts with a dash, which command lines mistake for an option.
pub fn from_random(bytes: [u8; 16]) -> Option<Uuid> {
    let id = uuid::Builder::from_random_bytes(bytes).into_uuid();
    (id.as_u128() >= RESERVED_IDS && !format(id).starts_with('-')).then_some(id)
}

/// The id for a topic that has none: a hash of its name, as a UUID of version 8, which no random id has.
pub fn from_name(topic: &str) -> Uuid {
    let mut hasher = SipHasher24::new();
    hasher.write(topic.as_bytes());
    // Clear the first bit, so that the id's text never begins with a dash.
    let hash = hasher.finish128().as_u128() & (u128::MAX >> 1);
    uuid::Builder::from_custom_bytes(hash.to_be_bytes()).into_uuid()
}

/// Whether a broker may have generated the id at random, as a UUID of version 4. The first version of Thalweg
/// gave other ids, one per partition, to topics that had none.
pub fn is_random(id: Uuid) -> bool {
    id.as_u128() < RESERVED_IDS || id.get_version_num() == 4 && id.get_variant() == Variant::RFC4122
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Data that is stored under such an id must be found by every later release.
    #[test]
    fn the_id_derived_from_a_name_never_changes() {
        assert_eq!(format(from_name("orders")), "Y2D7cXRRj-K1syU8jduc5Q");
        assert_eq!(format(from_name("__consumer_offsets")), "PNTZ-0CtgT2KLYdKH822XA");
    }

    #[test]
    fn ids_are_formatted_and_parsed_as_in_kafka() {
        let id = Uuid::from_u128(0x9029_7e6a_a3ab_4131_bf2d_8a54_8ed1_9d11);
        assert_eq!(format(id), "kCl-aqOrQTG_LYpUjtGdEQ");
        assert_eq!(parse("kCl-aqOrQTG_LYpUjtGdEQ"), Ok(id));
        assert_eq!(parse("kCl-aqOrQTG_LYpUjtGdEQ=="), Ok(id));
        assert_eq!(format(Uuid::nil()), "AAAAAAAAAAAAAAAAAAAAAA");
        assert_eq!(format(Uuid::from_u128(1)), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!(format(Uuid::max()), "_____________________w");
    }

    #[test]
    fn invalid_text_is_rejected() {
        for text in
            ["", "kCl-aqOrQTG_LYpUjtGdE", "kCl-aqOrQTG_LYpUjtGdEQQ", "kCl+aqOrQTG/LYpUjtGdEQ", "äääääääääää"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_random_id_never_starts_with_a_dash() {
        assert_eq!(from_random([0xfb; 16]), None);
        assert!(from_random([1; 16]).is_some_and(is_random));
    }

    proptest! {
        #[test]
        fn round_trip(bits: u128) {
            let id = Uuid::from_u128(bits);
            prop_assert_eq!(parse(&format(id)), Ok(id));
        }

        #[test]
        fn arbitrary_text_does_not_panic(text: String) {
            let _ = parse(&text);
        }

        #[test]
        fn an_id_derived_from_a_name_is_never_a_random_uuid(name: String) {
            let id = from_name(&name);
            prop_assert!(!is_random(id) && !format(id).starts_with('-'));
        }
    }
}
