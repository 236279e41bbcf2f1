//! How a record names its schema: a prefix of its key or value, or the same bytes in a header.

pub const KEY_HEADER: &str = "__key_schema_id";
pub const VALUE_HEADER: &str = "__value_schema_id";

const ID_MAGIC: u8 = 0;
const GUID_MAGIC: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SchemaId {
    Id(i32),
    Guid([u8; 16]),
}

/// Splits the schema's id from the bytes after it. `None` if the bytes do not start with an id.
pub fn split(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes.split_first()? {
        (&ID_MAGIC, rest) => rest.split_first_chunk().map(|(id, rest)| (SchemaId::Id(i32::from_be_bytes(*id)), rest)),
        (&GUID_MAGIC, rest) => rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(*guid), rest)),
        _ => None,
    }
}

/// Takes a record's key or value, and its schema id header if it has one. Returns the schema's id, and the bytes to pass to
/// [`crate::Schema::decode_text`].
pub fn unframe(data: &[u8], header: Option<&[u8]>) -> Option<(SchemaId, Vec<u8>)> {
    match header {
        // For Protobuf, the header has the message's index after the id. The decoder expects that index before the data.
        Some(header) => split(header).map(|(id, rest)| (id, [rest, data].concat())),
        None => split(data).map(|(id, rest)| (id, rest.to_vec())),
    }
}

/// Puts the schema's id before an encoded key or value.
pub fn frame(id: i32, encoded: &[u8]) -> Vec<u8> {
    [&[ID_MAGIC][..], &id.to_be_bytes(), encoded].concat()
}
