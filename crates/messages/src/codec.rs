//! Kafka's flexible encoding, with compact lengths and tagged fields, and the macros that define messages with it.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use bytes::Bytes;
use kafka_protocol::messages::{GroupId, TopicName};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use uuid::Uuid;

/// The value of a field.
pub(crate) trait Value: Sized {
    fn put<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()>;
    fn size(&self, version: i16) -> Result<usize>;
    fn read<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self>;
}

fn put_varint<B: ByteBufMut>(buf: &mut B, value: usize) -> Result<()> {
    let mut value = u32::try_from(value)?;
    while value >= 0x80 {
        buf.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    buf.put_u8(value as u8);
    Ok(())
}

fn varint_size(value: usize) -> usize {
    (value | 1).ilog2() as usize / 7 + 1
}

fn read_varint<B: ByteBuf>(buf: &mut B) -> Result<usize> {
    let mut value = 0u64;
    for shift in [0, 7, 14, 21, 28] {
        let byte = buf.try_get_u8()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(u32::try_from(value)? as usize);
        }
    }
    anyhow::bail!("varint exceeds 32 bits")
}

/// `None` for null.
fn read_length<B: ByteBuf>(buf: &mut B) -> Result<Option<usize>> {
    Ok(read_varint(buf)?.checked_sub(1))
}

macro_rules! numbers {
    ($($number:ty: $put:ident $get:ident),+) => {
        $(impl Value for $number {
            fn put<B: ByteBufMut>(&self, buf: &mut B, _: i16) -> Result<()> {
                buf.$put(*self);
                Ok(())
            }

            fn size(&self, _: i16) -> Result<usize> {
                Ok(size_of::<Self>())
            }

            fn read<B: ByteBuf>(buf: &mut B, _: i16) -> Result<Self> {
                Ok(buf.$get()?)
            }
        })+
    };
}

numbers!(i8: put_i8 try_get_i8, i16: put_i16 try_get_i16, i32: put_i32 try_get_i32, i64: put_i64 try_get_i64,
    u128: put_u128 try_get_u128);

/// Values that are encoded as another type.
macro_rules! converted {
    ($($outer:ty as $inner:ty: $into:expr, $from:expr;)+) => {
        $(impl Value for $outer {
            fn put<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
                let into: fn(&Self) -> $inner = $into;
                into(self).put(buf, version)
            }

            fn size(&self, version: i16) -> Result<usize> {
                let into: fn(&Self) -> $inner = $into;
                into(self).size(version)
            }

            fn read<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
                let from: fn($inner) -> Option<Self> = $from;
                from(Value::read(buf, version)?).context("a string must not be null")
            }
        })+
    };
}

converted! {
    bool as i8: |flag| i8::from(*flag), |byte| Some(byte != 0);
    Uuid as u128: Uuid::as_u128, |bits| Some(Uuid::from_u128(bits));
    GroupId as Option<StrBytes>: |id| Some(id.0.clone()), |text| text.map(GroupId);
    TopicName as Option<StrBytes>: |name| Some(name.0.clone()), |text| text.map(TopicName);
    Option<GroupId> as Option<StrBytes>: |id| id.as_ref().map(|id| id.0.clone()), |text| Some(text.map(GroupId));
}

impl Value for Option<StrBytes> {
    fn put<B: ByteBufMut>(&self, buf: &mut B, _: i16) -> Result<()> {
        put_varint(buf, self.as_ref().map_or(0, |text| text.len() + 1))?;
        buf.put_slice(self.as_deref().unwrap_or_default().as_bytes());
        Ok(())
    }

    fn size(&self, _: i16) -> Result<usize> {
        Ok(self.as_ref().map_or(1, |text| varint_size(text.len() + 1) + text.len()))
    }

    fn read<B: ByteBuf>(buf: &mut B, _: i16) -> Result<Self> {
        let Some(length) = read_length(buf)? else { return Ok(None) };
        Ok(Some(StrBytes::from_utf8(buf.try_get_bytes(length)?)?))
    }
}

impl<T: Value> Value for Vec<T> {
    fn put<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        put_varint(buf, self.len() + 1)?;
        self.iter().try_for_each(|item| item.put(buf, version))
    }

    fn size(&self, version: i16) -> Result<usize> {
        self.iter().try_fold(varint_size(self.len() + 1), |sum, item| Ok(sum + item.size(version)?))
    }

    fn read<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        // Grows with the elements that are there, not with the number that the message claims.
        let count = read_length(buf)?.context("an array must not be null")?;
        (0..count).map(|_| T::read(buf, version)).collect()
    }
}

/// Tagged fields.
impl Value for BTreeMap<i32, Bytes> {
    fn put<B: ByteBufMut>(&self, buf: &mut B, _: i16) -> Result<()> {
        put_varint(buf, self.len())?;
        for (tag, value) in self {
            put_varint(buf, *tag as u32 as usize)?;
            put_varint(buf, value.len())?;
            buf.put_slice(value);
        }
        Ok(())
    }

    fn size(&self, _: i16) -> Result<usize> {
        let sizes =
            self.iter().map(|(tag, value)| varint_size(*tag as u32 as usize) + varint_size(value.len()) + value.len());
        Ok(varint_size(self.len()) + sizes.sum::<usize>())
    }

    fn read<B: ByteBuf>(buf: &mut B, _: i16) -> Result<Self> {
        let mut fields = Self::new();
        for _ in 0..read_varint(buf)? {
            let (tag, size) = (read_varint(buf)?, read_varint(buf)?);
            fields.insert(tag as i32, buf.try_get_bytes(size)?);
        }
        Ok(fields)
    }
}

/// Defines a struct from its fields: name, name of the builder, type, default and first version. Earlier versions omit a field.
macro_rules! structure {
    ($(#[$doc:meta])* $name:ident {
        $($(#[$field_doc:meta])* $field:ident $builder:ident: $kind:ty = $default:expr, $since:literal;)+
    }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {
            $($(#[$field_doc])* pub $field: $kind,)+
            pub unknown_tagged_fields: std::collections::BTreeMap<i32, bytes::Bytes>,
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $default,)+ unknown_tagged_fields: Default::default() }
            }
        }

        impl $name {
            $(pub fn $builder(mut self, value: $kind) -> Self {
                self.$field = value;
                self
            })+

            pub fn with_unknown_tagged_field(mut self, tag: i32, value: bytes::Bytes) -> Self {
                self.unknown_tagged_fields.insert(tag, value);
                self
            }
        }

        impl $crate::codec::Value for $name {
            fn put<B: kafka_protocol::protocol::buf::ByteBufMut>(&self, buf: &mut B, version: i16) -> anyhow::Result<()> {
                $(if version >= $since {
                    $crate::codec::Value::put(&self.$field, buf, version)?;
                })+
                $crate::codec::Value::put(&self.unknown_tagged_fields, buf, version)
            }

            fn size(&self, version: i16) -> anyhow::Result<usize> {
                let mut size = $crate::codec::Value::size(&self.unknown_tagged_fields, version)?;
                $(if version >= $since {
                    size += $crate::codec::Value::size(&self.$field, version)?;
                })+
                Ok(size)
            }

            fn read<B: kafka_protocol::protocol::buf::ByteBuf>(buf: &mut B, version: i16) -> anyhow::Result<Self> {
                Ok(Self {
                    $($field: if version >= $since { $crate::codec::Value::read(buf, version)? } else { $default },)+
                    unknown_tagged_fields: $crate::codec::Value::read(buf, version)?,
                })
            }
        }
    };
}

/// Nested types of `kafka-protocol` that are the same in later versions. They are encoded in the last one that it knows.
macro_rules! unchanged {
    ($($name:ty),+ $(,)?) => {
        $(impl $crate::codec::Value for $name {
            fn put<B: ByteBufMut>(&self, buf: &mut B, _: i16) -> Result<()> {
                self.encode(buf, Self::VERSIONS.max)
            }

            fn size(&self, _: i16) -> Result<usize> {
                self.compute_size(Self::VERSIONS.max)
            }

            fn read<B: ByteBuf>(buf: &mut B, _: i16) -> Result<Self> {
                Self::decode(buf, Self::VERSIONS.max)
            }
        })+
    };
}

/// Implements the traits of `kafka-protocol` for the request and the response of an API.
macro_rules! api {
    ($key:ident $min:literal..=$max:literal: $request:ident, $response:ident) => {
        api!(@message $request, $min, $max, 2);
        api!(@message $response, $min, $max, 1);

        impl Request for $request {
            const KEY: i16 = ApiKey::$key as i16;
            type Response = $response;
        }
    };
    (@message $name:ident, $min:literal, $max:literal, $header:literal) => {
        impl Message for $name {
            const VERSIONS: VersionRange = VersionRange { min: $min, max: $max };
            const DEPRECATED_VERSIONS: Option<VersionRange> = None;
        }

        impl HeaderVersion for $name {
            fn header_version(_: i16) -> i16 {
                $header
            }
        }

        impl Encodable for $name {
            fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
                anyhow::ensure!(($min..=$max).contains(&version), "version {version} is not supported");
                $crate::codec::Value::put(self, buf, version)
            }

            fn compute_size(&self, version: i16) -> Result<usize> {
                $crate::codec::Value::size(self, version)
            }
        }

        impl Decodable for $name {
            fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
                anyhow::ensure!(($min..=$max).contains(&version), "version {version} is not supported");
                $crate::codec::Value::read(buf, version)
            }
        }
    };
}
