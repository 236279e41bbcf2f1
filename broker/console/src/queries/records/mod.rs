//! Records at the leader of their partition: scans for a page, one whole record, and producing one.
//!
//! `reader` takes records from the log, `schemas` and `decoder` decode them, `text` and `json` make the text that a
//! page shows, and `filter` searches that same text.

mod decoder;
mod filter;
pub(crate) mod json;
mod json_line;
mod lookup;
mod produce;
mod reader;
mod scan;
mod schemas;
mod text;

pub(crate) use decoder::{Decoder, Decoders};
pub(crate) use lookup::{Lookup, LookupResult};
pub(crate) use produce::{Produce, ProduceResult};
pub(crate) use reader::{StoredRecord, Uncommitted};
pub(crate) use scan::{Scan, ScanOptions, ScanResult, ScanStart, ShownRecord};
pub(crate) use schemas::{Part, Side, with_schemas};
pub(crate) use text::{Content, Format, Shortened, Shown, shortened};

/// Serializes a record as a base64 string, for the JSON of a query.
mod base64_record {
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;
    use lockgate_log::owned_record::OwnedRecord;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(record: &OwnedRecord, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(record.as_bytes()))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<OwnedRecord, D::Error> {
        let bytes = BASE64_STANDARD.decode(String::deserialize(deserializer)?).map_err(D::Error::custom)?;
        OwnedRecord::parse(bytes).map_err(D::Error::custom)
    }
}

#[cfg(fuzzing)]
pub fn fuzz_record_text(data: &[u8], limit: usize) {
    let content = Content::of(Some(data));
    assert!(content.indented(limit).text.len() <= limit && content.line(limit).text.len() <= limit);
    if let Content::Json(text) = content {
        json::tree(text, limit);
    }

    let record = lockgate_log::owned_record::OwnedRecord::new(None, Some(data), &[]);
    let line = content.whole_line();
    for ignores_case in [false, true] {
        let filter = filter::Filter::new("", &line, ignores_case);
        assert!(filter.has_text(&Part::plain(None), &Part::plain(Some(data)), &record.view()));
    }

    for decoder in Decoder::ALL {
        assert!(decoder.apply(Side::Value, Some(data)).content().line(limit).text.len() <= limit);
    }
}
