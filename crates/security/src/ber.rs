//! Reads ASN.1 in BER (X.690), as used in key stores. Besides DER, Windows and Bouncy Castle write indefinite
//! lengths and constructed (segmented) strings. Every function returns None for malformed input.

use std::fmt::Write;

pub const INTEGER: u8 = 0x02;
pub const OCTET_STRING: u8 = 0x04;
pub const NULL: u8 = 0x05;
pub const OID: u8 = 0x06;
pub const SEQUENCE: u8 = 0x30;
const CONSTRUCTED: u8 = 0x20;
/// Bounds recursion. PKCS#12 nests about ten deep.
const DEPTH_MAX: usize = 32;

#[derive(Debug, Clone, Copy)]
pub struct Element<'a> {
    pub tag: u8,
    pub content: &'a [u8],
    /// The whole encoding, including tag and length.
    pub raw: &'a [u8],
}

impl<'a> Element<'a> {
    /// The element that `bytes` begin with.
    pub fn first(bytes: &'a [u8]) -> Option<Element<'a>> {
        Element::nested(bytes, 0)
    }

    fn nested(bytes: &'a [u8], depth: usize) -> Option<Element<'a>> {
        let (&[tag, first], rest) = bytes.split_first_chunk()?;
        let (length, rest, trailer) = match first {
            0..0x80 => (usize::from(first), rest, 0),
            0x80 if tag & CONSTRUCTED != 0 && depth < DEPTH_MAX => {
                let mut length = 0;
                while !rest.get(length..)?.starts_with(&[0, 0]) {
                    length += Element::nested(rest.get(length..)?, depth + 1)?.raw.len();
                }
                (length, rest, 2)
            }
            0x80 => return None,
            _ => {
                let (length, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                (usize::try_from(big_endian(length)?).ok()?, rest, 0)
            }
        };
        let content = rest.get(..length)?;
        Some(Element { tag, content, raw: bytes.get(..bytes.len() - rest.len() + length + trailer)? })
    }

    pub fn children(self) -> Option<Vec<Element<'a>>> {
        let (mut rest, mut children) = (self.content, Vec::new());
        while !rest.is_empty() {
            let child = Element::first(rest)?;
            rest = rest.get(child.raw.len()..)?;
            children.push(child);
        }
        (self.tag & CONSTRUCTED != 0).then_some(children)
    }

    /// The first `N` children.
    pub fn fields<const N: usize>(self) -> Option<[Element<'a>; N]> {
        self.children()?.first_chunk().copied()
    }

    /// The first child, which is how an explicit tag holds its value.
    pub fn inner(self) -> Option<Element<'a>> {
        Element::first(self.content)
    }

    /// The bytes of a string. The segments of a constructed string are concatenated.
    pub fn octets(self) -> Option<Vec<u8>> {
        if self.tag & CONSTRUCTED == 0 {
            return Some(self.content.to_vec());
        }
        let piece = |piece: Element<'a>| (piece.tag == OCTET_STRING).then_some(piece.content);
        Some(self.children()?.into_iter().map(piece).collect::<Option<Vec<_>>>()?.concat())
    }

    pub fn number(self) -> Option<u32> {
        (self.tag == INTEGER).then(|| big_endian(self.content))?
    }

    /// An object identifier with dots, such as `2.5.4.3`.
    pub fn oid(self) -> Option<String> {
        if self.tag != OID || self.content.last()? & 0x80 != 0 {
            return None;
        }
        let mut text = String::new();
        for arc in self.content.split_inclusive(|byte| byte & 0x80 == 0) {
            let arc = arc
                .iter()
                .try_fold(0_u128, |sum, byte| Some(sum.checked_mul(128)? | u128::from(byte & 0x7f)))?;
            let top = (arc / 40).min(2);
            match text.is_empty() {
                true => write!(text, "{top}.{}", arc - top * 40).ok()?,
                false => write!(text, ".{arc}").ok()?,
            }
        }
        Some(text)
    }

    /// The identifier and the parameters of an `AlgorithmIdentifier`.
    pub fn algorithm(self) -> Option<(String, Option<Element<'a>>)> {
        let fields = self.children()?;
        Some((fields.first()?.oid()?, fields.get(1).copied()))
    }
}

fn big_endian(bytes: &[u8]) -> Option<u32> {
    bytes.iter().try_fold(0_u32, |sum, byte| Some(sum.checked_mul(256)? | u32::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indefinite_lengths_and_constructed_strings_are_read() {
        let bytes = [0x30, 0x80, 0x24, 0x80, 4, 1, b'a', 4, 2, 0, 0, 0, 0, 2, 1, 7, 0, 0, 0xff];
        let sequence = Element::first(&bytes).unwrap();
        assert_eq!(sequence.raw.len(), bytes.len() - 1);
        let [string, number] = sequence.fields().unwrap();
        assert_eq!((string.octets().unwrap(), number.number()), (b"a\0\0".to_vec(), Some(7)));
        assert!((0..bytes.len() - 1).all(|length| Element::first(&bytes[..length]).is_none()));
    }

    #[test]
    fn nesting_is_bounded() {
        assert!(Element::first(&[[0x30, 0x80].repeat(100_000), vec![0; 200_000]].concat()).is_none());
    }
}
