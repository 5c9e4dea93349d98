//! Character classes. A topic name has only ASCII letters, digits, `.`, `_` and `-`, so a class only needs to
//! be a set of those characters.

use std::ops::{BitOr, RangeInclusive};

/// One bit for each ASCII character.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Class(u128);

/// Unicode's general categories.
const CATEGORIES: &str =
    "C Cc Cf Co Cs L Ll Lm Lo Lt Lu M Mc Me Mn N Nd Nl No P Pc Pd Pe Pf Pi Po Ps S Sc Sk Sm So Z Zl Zp Zs";

/// The Unicode scripts that RE2/J knows, except Latin and Common. They have no ASCII characters.
const SCRIPTS: &str = "\
    Arabic Armenian Avestan Balinese Bamum Batak Bengali Bopomofo Brahmi Braille Buginese Buhid \
    Canadian_Aboriginal Carian Cham Cherokee Coptic Cuneiform Cypriot Cyrillic Deseret Devanagari \
    Egyptian_Hieroglyphs Ethiopic Georgian Glagolitic Gothic Greek Gujarati Gurmukhi Han Hangul Hanunoo \
    Hebrew Hiragana Imperial_Aramaic Inherited Inscriptional_Pahlavi Inscriptional_Parthian Javanese Kaithi \
    Kannada Katakana Kayah_Li Kharoshthi Khmer Lao Lepcha Limbu Linear_B Lisu Lycian Lydian Malayalam Mandaic \
    Meetei_Mayek Mongolian Myanmar New_Tai_Lue Nko Ogham Ol_Chiki Old_Italic Old_Persian Old_South_Arabian \
    Old_Turkic Oriya Osmanya Phags_Pa Phoenician Rejang Runic Samaritan Saurashtra Shavian Sinhala Sundanese \
    Syloti_Nagri Syriac Tagalog Tagbanwa Tai_Le Tai_Tham Tai_Viet Tamil Telugu Thaana Thai Tibetan Tifinagh \
    Ugaritic Vai Yi";

impl Class {
    fn of(has: impl Fn(&u8) -> bool) -> Class {
        Class((0..128).filter(has).fold(0, |bits, byte| bits | 1 << byte))
    }

    /// The characters with these code points.
    pub(super) fn range(points: RangeInclusive<u32>) -> Class {
        let from = |point: u32| u128::MAX.checked_shl(point).unwrap_or(0);
        Class(from(*points.start()) & !from(points.end().saturating_add(1)))
    }

    /// The POSIX class `[:name:]`.
    pub(super) fn posix(name: &str) -> Option<Class> {
        Some(match name {
            "alnum" => Class::of(u8::is_ascii_alphanumeric),
            "alpha" => Class::of(u8::is_ascii_alphabetic),
            "ascii" | "graph" | "print" => Class(u128::MAX),
            "blank" | "cntrl" | "space" => Class(0),
            "digit" => Class::of(u8::is_ascii_digit),
            "lower" => Class::of(u8::is_ascii_lowercase),
            "punct" => Class::of(u8::is_ascii_punctuation),
            "upper" => Class::of(u8::is_ascii_uppercase),
            "word" => Class::of(|byte| byte.is_ascii_alphanumeric() || *byte == b'_'),
            "xdigit" => Class::of(u8::is_ascii_hexdigit),
            _ => return None,
        })
    }

    /// The Unicode class `\p{name}`.
    pub(super) fn unicode(name: &str) -> Option<Class> {
        match name {
            "Any" => Class::posix("ascii"),
            "L" | "Latin" => Class::posix("alpha"),
            "Ll" => Class::posix("lower"),
            "Lu" => Class::posix("upper"),
            "N" | "Nd" => Class::posix("digit"),
            "P" => Class::posix("punct"),
            "Pc" => Some(Class(1 << b'_')),
            "Pd" => Some(Class(1 << b'-')),
            "Po" => Some(Class(1 << b'.')),
            "Common" => Some(Class::of(|byte| !byte.is_ascii_alphabetic())),
            _ => {
                CATEGORIES.split(' ').chain(SCRIPTS.split(' ')).any(|known| known == name).then_some(Class(0))
            }
        }
    }

    pub(super) fn negated_if(self, negates: bool) -> Class {
        if negates { Class(!self.0) } else { self }
    }

    /// If `folds`, adds the other case of each letter in the class.
    pub(super) fn folded_if(self, folds: bool) -> Class {
        const UPPER: u128 = ((1 << 26) - 1) << b'A';
        let letters = (self.0 | self.0 >> 32) & UPPER;
        if folds { Class(self.0 | letters | letters << 32) } else { self }
    }

    /// Appends the class in bracket syntax. It always includes a character that no topic name has, because a
    /// class must not be empty.
    pub(super) fn write(self, out: &mut String) {
        out.push_str("[!");
        let has = |byte: &u8| self.0 >> byte & 1 == 1;
        let letters: Vec<u8> =
            (b'0'..=b'z').filter(|byte| byte.is_ascii_alphanumeric() && has(byte)).collect();
        for run in letters.chunk_by(|one, next| one + 1 == *next) {
            out.extend([run[0], b'-', run[run.len() - 1]].map(char::from));
        }
        for (byte, escaped) in [(b'.', "."), (b'_', "_"), (b'-', r"\-")] {
            out.push_str(if has(&byte) { escaped } else { "" });
        }
        out.push(']');
    }
}

impl BitOr for Class {
    type Output = Class;

    fn bitor(self, other: Class) -> Class {
        Class(self.0 | other.0)
    }
}
