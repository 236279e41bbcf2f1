//! Encodes a response around records that stay in files or shared buffers.

use bytes::{BufMut, BytesMut};
use lockgate_common::varint;
use lockgate_log::store::{BatchSlice, ByteSource};

use super::EncodedResponse;
use super::fetch::NodeEndpoint;
use super::response::{LENGTH_BYTES, finish_frame};

/// Builds a response as a list of parts, so that records are not copied. Fields are written to `frame`. When records
/// follow, the content of `frame` becomes one part, and the records become the next parts.
pub(super) struct FrameEncoder {
    pub(super) version: i16,
    /// Whether the version is [flexible](crate::schema).
    pub(super) flexible: bool,
    pub(super) frame: BytesMut,
    parts: Vec<ByteSource>,
    field_bytes_in_parts: usize,
}

impl FrameEncoder {
    pub(super) fn new(version: i16, flexible: bool, frame: BytesMut) -> Self {
        Self { version, flexible, frame, parts: Vec::new(), field_bytes_in_parts: 0 }
    }

    pub(super) fn for_flexible_version(version: i16, frame: BytesMut) -> Self {
        Self { version, flexible: true, frame, parts: Vec::new(), field_bytes_in_parts: 0 }
    }

    /// Writes the addresses of brokers. Only flexible versions have them.
    pub(super) fn put_node_endpoints(&mut self, nodes: &[NodeEndpoint]) {
        self.put_array_len(nodes.len());
        for node in nodes {
            self.frame.put_i32(node.node_id);
            self.put_string(&node.host);
            self.frame.put_i32(node.port);
            self.put_nullable_string(node.rack.as_deref());
            self.put_no_tags();
        }
    }

    /// Writes a string or null. It supports only flexible versions.
    pub(super) fn put_nullable_string(&mut self, text: Option<&str>) {
        match text {
            Some(text) => self.put_string(text),
            None => self.put_varint(0),
        }
    }

    pub(super) fn put_records(&mut self, records: BatchSlice) {
        let len = records.len();
        if self.flexible {
            self.put_varint(len as u32 + 1);
        } else {
            self.frame.put_i32(len as i32);
        }
        if len == 0 {
            return;
        }

        self.push_fields();
        self.parts.extend(records.pieces);
    }

    pub(super) fn put_array_len(&mut self, len: usize) {
        if self.flexible { self.put_varint(len as u32 + 1) } else { self.frame.put_i32(len as i32) }
    }

    pub(super) fn put_string(&mut self, text: &str) {
        if self.flexible {
            self.put_varint(text.len() as u32 + 1);
        } else {
            self.frame.put_i16(text.len() as i16);
        }
        self.frame.put_slice(text.as_bytes());
    }

    /// Ends a struct with an empty list of tagged fields, if the version has tagged fields.
    pub(super) fn put_no_tags(&mut self) {
        if self.flexible {
            self.put_varint(0);
        }
    }

    pub(super) fn put_varint(&mut self, value: u32) {
        varint::write_unsigned(value.into(), |byte| self.frame.put_u8(byte));
    }

    /// Moves the content of `frame` into a new part.
    fn push_fields(&mut self) {
        let bytes = self.frame.split().freeze();
        self.field_bytes_in_parts += bytes.len();
        self.parts.push(ByteSource::Memory(bytes));
    }

    /// Adds the remaining fields, and writes the frame's length into the first part.
    pub(super) fn finish(mut self, records_len: usize) -> EncodedResponse {
        if self.parts.is_empty() {
            return EncodedResponse { parts: vec![ByteSource::Memory(finish_frame(self.frame))] };
        }

        self.push_fields();

        // The first part begins with the placeholder for the length. It is immutable by now, so a copy replaces it.
        let length = (self.field_bytes_in_parts - LENGTH_BYTES + records_len) as u32;
        if let Some(ByteSource::Memory(first_part)) = self.parts.first_mut() {
            let mut patched_part = BytesMut::from(&first_part[..]);
            patched_part[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
            *first_part = patched_part.freeze();
        }
        EncodedResponse { parts: self.parts }
    }
}
