//! Kafka's flexible encoding, with compact lengths and tagged fields, and the macros that define messages with it.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use bytes::Bytes;
use kafka_protocol::messages::{GroupId, ProducerId, TopicName, TransactionalId};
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
    u16: put_u16 try_get_u16, u128: put_u128 try_get_u128);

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
    ProducerId as i64: |id| id.0, |id| Some(ProducerId(id));
    StrBytes as Option<StrBytes>: |text| Some(text.clone()), |text| text;
    TransactionalId as Option<StrBytes>: |id| Some(id.0.clone()), |text| text.map(TransactionalId);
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
        Option::<Self>::read(buf, version)?.context("an array must not be null")
    }
}

impl<T: Value> Value for Option<Vec<T>> {
    fn put<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        match self {
            Some(items) => items.put(buf, version),
            None => put_varint(buf, 0),
        }
    }

    fn size(&self, version: i16) -> Result<usize> {
        self.as_ref().map_or(Ok(1), |items| items.size(version))
    }

    fn read<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        // Grows with the elements that are there, not with the number that the message claims.
        read_length(buf)?.map(|count| (0..count).map(|_| T::read(buf, version)).collect()).transpose()
    }
}

/// A structure that may be null, which a byte before it says.
pub(crate) trait Nullable: Value {}

impl<T: Nullable> Value for Option<T> {
    fn put<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        buf.put_i8(if self.is_some() { 1 } else { -1 });
        self.iter().try_for_each(|value| value.put(buf, version))
    }

    fn size(&self, version: i16) -> Result<usize> {
        Ok(1 + self.as_ref().map_or(Ok(0), |value| value.size(version))?)
    }

    fn read<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        (buf.try_get_i8()? >= 0).then(|| T::read(buf, version)).transpose()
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
            let tag = read_varint(buf)?;
            let size = read_varint(buf)?;
            fields.insert(tag as i32, buf.try_get_bytes(size)?);
        }
        Ok(fields)
    }
}

macro_rules! or_default {
    () => {
        Default::default()
    };
    ($value:expr) => {
        $value
    };
}

macro_rules! has_version {
    ($version:ident) => {
        true
    };
    ($version:ident $since:literal) => {
        $version >= $since
    };
    ($version:ident $since:literal $until:literal) => {
        ($since..=$until).contains(&$version)
    };
}

/// Defines a struct from its fields: name, name of the builder, type, default, and the first version or a range. Other
/// versions omit a field. Only name and type are required.
macro_rules! structure {
    ($(#[$doc:meta])* $name:ident {
        $($(#[$field_doc:meta])* $field:ident $($builder:ident)?: $kind:ty $(= $default:expr)?
            $(, $since:literal $(..= $until:literal)?)?;)+
    }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {
            $($(#[$field_doc])* pub $field: $kind,)+
            pub unknown_tagged_fields: std::collections::BTreeMap<i32, bytes::Bytes>,
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: or_default!($($default)?),)+ unknown_tagged_fields: Default::default() }
            }
        }

        impl $name {
            $($(pub fn $builder(mut self, value: $kind) -> Self {
                self.$field = value;
                self
            })?)+

            pub fn with_unknown_tagged_field(mut self, tag: i32, value: bytes::Bytes) -> Self {
                self.unknown_tagged_fields.insert(tag, value);
                self
            }
        }

        impl $crate::codec::Value for $name {
            fn put<B: kafka_protocol::protocol::buf::ByteBufMut>(&self, buf: &mut B, version: i16) -> anyhow::Result<()> {
                $(if has_version!(version $($since $($until)?)?) {
                    $crate::codec::Value::put(&self.$field, buf, version)?;
                })+
                $crate::codec::Value::put(&self.unknown_tagged_fields, buf, version)
            }

            fn size(&self, version: i16) -> anyhow::Result<usize> {
                let mut size = $crate::codec::Value::size(&self.unknown_tagged_fields, version)?;
                $(if has_version!(version $($since $($until)?)?) {
                    size += $crate::codec::Value::size(&self.$field, version)?;
                })+
                Ok(size)
            }

            fn read<B: kafka_protocol::protocol::buf::ByteBuf>(buf: &mut B, version: i16) -> anyhow::Result<Self> {
                Ok(Self {
                    $($field: match has_version!(version $($since $($until)?)?) {
                        true => $crate::codec::Value::read(buf, version)?,
                        false => or_default!($($default)?),
                    },)+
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
            const KEY: i16 = $crate::ApiKey::$key as i16;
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

        api!(@codec $name, $min, $max);
    };
    (@codec $name:ident, $min:literal, $max:literal) => {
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
