//! The macros that define messages with the encoding of [`crate::codec`]. Its trait `Value` writes (`put`), measures
//! (`size`) and reads (`read`) a field or a whole struct in a given version.

/// The default of a field: the given value, or else that of its type.
macro_rules! or_default {
    () => {
        Default::default()
    };
    ($value:expr) => {
        $value
    };
}

/// Whether a field exists in `$version`, given the field's optional first and last version.
macro_rules! has_version {
    ($version:ident) => {
        true
    };
    ($version:ident, since $since:literal) => {
        $version >= $since
    };
    ($version:ident, since $since:literal until $until:literal) => {
        ($since..=$until).contains(&$version)
    };
}

/// Defines a struct and its encoding from its fields. Only the name and the type of a field are required:
///
/// ```text
/// error_code: i16;
/// lag with_lag: i64 = -1, since 1 until 2;
/// ```
///
/// The second field has the builder method `with_lag` and the default -1, and only versions 1 to 2 encode it.
macro_rules! structure {
    (
        $(#[$doc:meta])*
        $name:ident {
            $(
                $(#[$field_doc:meta])*
                $field:ident $($builder:ident)?: $kind:ty
                $(= $default:expr)?
                $(, since $since:literal $(until $until:literal)?)?;
            )+
        }
    ) => {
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
                $(if has_version!(version $(, since $since $(until $until)?)?) {
                    $crate::codec::Value::put(&self.$field, buf, version)?;
                })+
                $crate::codec::Value::put(&self.unknown_tagged_fields, buf, version)
            }

            fn size(&self, version: i16) -> anyhow::Result<usize> {
                let mut size = $crate::codec::Value::size(&self.unknown_tagged_fields, version)?;
                $(if has_version!(version $(, since $since $(until $until)?)?) {
                    size += $crate::codec::Value::size(&self.$field, version)?;
                })+
                Ok(size)
            }

            fn read<B: kafka_protocol::protocol::buf::ByteBuf>(buf: &mut B, version: i16) -> anyhow::Result<Self> {
                Ok(Self {
                    $($field: if has_version!(version $(, since $since $(until $until)?)?) {
                        $crate::codec::Value::read(buf, version)?
                    } else {
                        or_default!($($default)?)
                    },)+
                    unknown_tagged_fields: $crate::codec::Value::read(buf, version)?,
                })
            }
        }
    };
}

/// Implements `Value` for types of `kafka-protocol` whose layout is the same in later versions. They are always encoded
/// in the last version that `kafka-protocol` knows.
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
        message_traits!($request, versions: $min..=$max, header: $crate::api_key::FLEXIBLE_REQUEST_HEADER);
        message_traits!($response, versions: $min..=$max, header: $crate::api_key::FLEXIBLE_RESPONSE_HEADER);

        impl Request for $request {
            const KEY: i16 = $crate::ApiKey::$key as i16;
            type Response = $response;
        }
    };
}

/// Implements the traits of `kafka-protocol` that both requests and responses have.
macro_rules! message_traits {
    ($name:ident, versions: $min:literal..=$max:literal, header: $header_version:expr) => {
        impl Message for $name {
            const VERSIONS: VersionRange = VersionRange { min: $min, max: $max };
            const DEPRECATED_VERSIONS: Option<VersionRange> = None;
        }

        impl HeaderVersion for $name {
            fn header_version(_: i16) -> i16 {
                $header_version
            }
        }

        encoding_traits!($name, versions: $min..=$max);
    };
}

/// Implements `Encodable` and `Decodable` of `kafka-protocol` through `Value`.
macro_rules! encoding_traits {
    ($name:ident, versions: $min:literal..=$max:literal) => {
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
