//! Finds the blocks in PEM text. Like Kafka's parser, it ignores line structure: a block may be on one line,
//! indented, or directly after the previous one, and text between blocks is ignored.

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

/// A Base64 decoder that is as lenient as Java's.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);
const BEGIN: &str = "-BEGIN";
const END: &str = "-END";

pub struct Block {
    /// The block's label, such as `CERTIFICATE`, with single spaces.
    pub label: String,
    pub line: usize,
    /// Whether the block has OpenSSL's header `Proc-Type: 4,ENCRYPTED`.
    pub has_legacy_encryption: bool,
    pub der: Vec<u8>,
}

pub fn is_pem(data: &[u8]) -> bool {
    text(data).contains("--BEGIN")
}

/// PEM is ASCII, so dropping zero bytes decodes UTF-16. Byte-order marks lie between blocks.
fn text(data: &[u8]) -> String {
    let bytes: Vec<u8> = data.iter().copied().filter(|byte| *byte != 0).collect();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The blocks whose label `is_wanted`, except those that are commented out with `#`.
///
/// # Errors
/// Names the damaged block and the problem, without quoting its content.
pub fn blocks(data: &[u8], is_wanted: impl Fn(&str) -> bool) -> Result<Vec<Block>, String> {
    let text = text(data);
    let (mut blocks, mut line, mut is_comment) = (Vec::new(), 1, false);
    for (index, piece) in text.split(BEGIN).enumerate() {
        let (label, rest) = piece.split_once('-').unwrap_or((piece, ""));
        let label = label.split_whitespace().collect::<Vec<_>>().join(" ");
        let is_label =
            label.len() <= 40 && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b' ');
        if index > 0 && !is_comment && is_label && is_wanted(&label) {
            let (has_legacy_encryption, der) =
                body(rest).map_err(|why| format!("the {label} that begins in line {line} {why}"))?;
            blocks.push(Block { label, line, has_legacy_encryption, der });
        }
        line += piece.matches('\n').count();
        let new_line =
            piece.rsplit_once(['\n', '\r']).map(|(_, last)| last).or((index == 0).then_some(piece));
        if let Some(new_line) = new_line {
            // If all text is on one line, a comment cannot be distinguished from other text before a block.
            is_comment = new_line
                .trim_start()
                .strip_prefix('#')
                .is_some_and(|rest| rest.trim_matches(['#', '-', ' ', '\t']).is_empty());
        }
    }
    Ok(blocks)
}

fn body(rest: &str) -> Result<(bool, Vec<u8>), &'static str> {
    let (body, _) = rest.split_once(END).ok_or("has no END line: it is truncated")?;
    if body.contains("Proc-Type:") && body.contains("ENCRYPTED") {
        return Ok((true, Vec::new()));
    }
    let lines = body.trim_matches('-').split(['\n', '\r']).filter(|line| !line.contains(':'));
    let base64: String = lines.flat_map(str::split_whitespace).collect();
    match BASE64.decode(base64) {
        Ok(der) => Ok((false, der)),
        Err(_) => Err("is not valid Base64"),
    }
}
