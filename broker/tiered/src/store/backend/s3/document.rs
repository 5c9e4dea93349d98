//! The XML documents of S3's API. It is pure.

use quick_xml::escape::escape;
use serde::Deserialize;

/// A response, by its root element. So a proxy's page with the status 200 is never taken for an empty listing.
#[derive(Debug, Deserialize)]
pub(super) enum Document {
    Error(Refusal),
    ListBucketResult(Page),
    InitiateMultipartUploadResult(Initiated),
    CompleteMultipartUploadResult {},
    VersioningConfiguration(Versioning),
}

/// The other elements are left out on purpose: those of a refused signature repeat the request, with its session token.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Refusal {
    pub(super) code: String,
    pub(super) message: String,
    pub(super) region: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Page {
    pub(super) contents: Vec<Listed>,
    pub(super) is_truncated: bool,
    pub(super) next_continuation_token: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Listed {
    pub(super) key: String,
    pub(super) size: u64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Initiated {
    pub(super) upload_id: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Versioning {
    pub(super) status: String,
}

/// What the server knows an uploaded part by.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) etag: String,
    pub(super) checksum: Option<String>,
}

impl Document {
    /// Another program's key need not be UTF-8, and must not fail a listing.
    pub(super) fn parse(body: &[u8]) -> Option<Document> {
        quick_xml::de::from_str(&String::from_utf8_lossy(body)).ok()
    }
}

/// The body of CompleteMultipartUpload.
pub(super) fn completion(parts: &[Part]) -> String {
    let element = |(number, part): (usize, &Part)| {
        let checksum = part.checksum.as_ref().map(|sum| format!("<ChecksumSHA256>{sum}</ChecksumSHA256>"));
        let (etag, checksum) = (escape(&part.etag), checksum.unwrap_or_default());
        format!("<Part><ETag>{etag}</ETag><PartNumber>{number}</PartNumber>{checksum}</Part>")
    };
    let parts: String = (1..).zip(parts).map(element).collect();
    format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>")
}

/// Entry point for fuzzing: any response is parsed or refused.
#[doc(hidden)]
pub fn check_s3_response(body: &[u8]) {
    for root in ["", "<Error><Message>", "<ListBucketResult><Contents><Size>1</Size><Key>"] {
        drop(Document::parse(&[root.as_bytes(), body].concat()));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_key_is_listed_as_it_is(key in "[a/][ a/.&<\"%+é\u{1}]{0,12}[a/]") {
            let text = escape(&key).replace('\u{1}', "&#x1;");
            let xml = format!(
                "<?xml version=\"1.0\"?>\n<ListBucketResult xmlns=\"urn:s3\"><Contents><Key>{text}</Key><Owner><ID>7</ID></Owner>\
                 <Size>3</Size></Contents><Name>b</Name><Contents><Size>0</Size><Key>b</Key></Contents></ListBucketResult>"
            );
            let Some(Document::ListBucketResult(page)) = Document::parse(xml.as_bytes()) else { panic!("{xml}") };
            prop_assert_eq!(Vec::from_iter(page.contents.iter().map(|object| &*object.key)), [&*key, "b"]);
        }
    }
}
