//! The messages that a service receives and sends (RFC 4120, section 5), in their GSS-API frame (RFC 4121, 4.1).

use crate::crypto::{EncryptionType, Key, Usage};
use crate::der::{self, APPLICATION, Fields, OBJECT_IDENTIFIER, OCTET_STRING};
use crate::fields::{authenticator, encrypted, reply, reply_part, request, ticket, ticket_part, typed};
use crate::{Cause, Malformed, Name};

/// The object identifier of Kerberos 5: 1.2.840.113554.1.2.2.
const KERBEROS_OID: [u8; 9] = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x12, 0x01, 0x02, 0x02];
pub(crate) const PROTOCOL_VERSION: u32 = 5;
// The token ids, which say which message a GSS-API token contains.
pub(crate) const REQUEST_TOKEN: [u8; 2] = [1, 0];
const REPLY_TOKEN: [u8; 2] = [2, 0];

// Numbers of the ASN.1 types.
pub(crate) const TICKET: u8 = 1;
pub(crate) const AUTHENTICATOR: u8 = 2;
pub(crate) const ENC_TICKET_PART: u8 = 3;
pub(crate) const AP_REQ: u8 = 14;
const AP_REP: u8 = 15;
const ENC_AP_REP_PART: u8 = 27;

// The RFC counts flags from the highest bit.
const OPTION_MUTUAL_REQUIRED: u32 = 1 << (31 - 2);
pub(crate) const FLAG_INVALID: u32 = 1 << (31 - 7);
pub(crate) const FLAG_TRANSITED_POLICY_CHECKED: u32 = 1 << (31 - 12);
/// The type of the authenticator's checksum field if it holds GSS-API's flags.
pub(crate) const GSS_CHECKSUM: u32 = 0x8003;
/// Offset of the flags' lowest byte in that field, after the hash of the channel bindings and its length.
pub(crate) const GSS_FLAGS_OFFSET: usize = 20;
pub(crate) const GSS_FLAG_MUTUAL: u8 = 2;

/// Whether the bytes begin like the first token of a GSS-API client. No Kafka request does.
pub fn is_initial_token(bytes: &[u8]) -> bool {
    bytes.first() == Some(&APPLICATION)
}

/// The RFC's type `EncryptedData`.
pub(crate) struct Encrypted<'a> {
    pub(crate) encryption_type: i32,
    pub(crate) key_version: Option<u32>,
    pub(crate) cipher: &'a [u8],
}

impl<'a> Encrypted<'a> {
    fn parse(fields: Fields<'a>) -> Result<Self, Malformed> {
        Ok(Self {
            encryption_type: fields.integer(encrypted::TYPE)?.cast_signed(),
            key_version: fields.optional(encrypted::KEY_VERSION, Fields::integer)?,
            cipher: fields.content(encrypted::CIPHER, OCTET_STRING)?,
        })
    }
}

/// The RFC's message `AP-REQ`, with the ticket and the authenticator.
pub(crate) struct Request<'a> {
    pub(crate) wants_reply: bool,
    pub(crate) service: Name,
    pub(crate) ticket: Encrypted<'a>,
    pub(crate) authenticator: Encrypted<'a>,
}

impl<'a> Request<'a> {
    pub(crate) fn parse(mut token: &'a [u8]) -> Result<Self, Malformed> {
        if !is_initial_token(token) {
            return Err(Malformed("the message is not a GSS-API token"));
        }
        let mut content = der::take(&mut token, APPLICATION)?;
        if der::take(&mut content, OBJECT_IDENTIFIER)? != KERBEROS_OID {
            return Err(Malformed("the token is of another mechanism than Kerberos 5, such as SPNEGO"));
        }

        let message = content.strip_prefix(&REQUEST_TOKEN).ok_or(Malformed("the token is not an AP-REQ"))?;
        let fields = Fields::of_message(message, AP_REQ)?;
        if fields.integer(request::VERSION)? != PROTOCOL_VERSION {
            return Err(Malformed("the version of Kerberos is not 5"));
        }

        let ticket = Fields::of_message(fields.value(request::TICKET)?, TICKET)?;
        Ok(Self {
            wants_reply: fields.flags(request::OPTIONS)? & OPTION_MUTUAL_REQUIRED != 0,
            service: name(ticket, ticket::SERVICE_REALM, ticket::SERVICE_NAME)?,
            ticket: Encrypted::parse(ticket.sequence(ticket::ENCRYPTED_PART)?)?,
            authenticator: Encrypted::parse(fields.sequence(request::AUTHENTICATOR)?)?,
        })
    }
}

/// The decrypted part of a ticket, `EncTicketPart`.
/// Its authorization data, such as Active Directory's groups, is not read.
pub(crate) struct Ticket<'a> {
    pub(crate) flags: u32,
    key: Fields<'a>,
    pub(crate) client: Name,
    pub(crate) has_intermediate_realms: bool,
    pub(crate) starts_ms: i64,
    pub(crate) ends_ms: i64,
}

impl<'a> Ticket<'a> {
    pub(crate) fn parse(plain: &'a [u8]) -> Result<Self, Malformed> {
        let fields = Fields::of_message(plain, ENC_TICKET_PART)?;
        Ok(Self {
            flags: fields.flags(ticket_part::FLAGS)?,
            key: fields.sequence(ticket_part::SESSION_KEY)?,
            client: name(fields, ticket_part::CLIENT_REALM, ticket_part::CLIENT_NAME)?,
            has_intermediate_realms: !fields
                .sequence(ticket_part::TRANSITED)?
                .content(typed::VALUE, OCTET_STRING)?
                .is_empty(),
            // Without a start time, the ticket is valid from the time of the authentication.
            starts_ms: fields
                .optional(ticket_part::START_TIME, Fields::time)?
                .unwrap_or(fields.time(ticket_part::AUTHENTICATION_TIME)?),
            ends_ms: fields.time(ticket_part::END_TIME)?,
        })
    }

    pub(crate) fn session_key(&self) -> Result<Key, Cause> {
        key(self.key, "the ticket's session key")
    }
}

/// The decrypted authenticator, with which a client proves that it has the ticket's session key.
pub(crate) struct Authenticator<'a> {
    pub(crate) client: Name,
    pub(crate) wants_reply: bool,
    /// The client's time in microseconds since 1970.
    pub(crate) time_us: i64,
    /// The client's time without the microseconds, still in DER. The reply repeats it.
    encoded_time: &'a [u8],
    microseconds: u32,
    /// A key that the client has chosen to replace the session key in further messages.
    subkey: Option<Fields<'a>>,
    pub(crate) sequence: u32,
}

impl<'a> Authenticator<'a> {
    pub(crate) fn parse(plain: &'a [u8]) -> Result<Self, Malformed> {
        let fields = Fields::of_message(plain, AUTHENTICATOR)?;
        let flags = gss_flags(fields.sequence(authenticator::CHECKSUM)?)?;
        let microseconds = fields.integer(authenticator::MICROSECONDS)?;
        Ok(Self {
            client: name(fields, authenticator::CLIENT_REALM, authenticator::CLIENT_NAME)?,
            wants_reply: flags & GSS_FLAG_MUTUAL != 0,
            time_us: fields.time(authenticator::TIME)? * 1000 + i64::from(microseconds),
            encoded_time: fields.value(authenticator::TIME)?,
            microseconds,
            subkey: fields.optional(authenticator::SUBKEY, Fields::sequence)?,
            sequence: fields.optional(authenticator::SEQUENCE_NUMBER, Fields::integer)?.unwrap_or(0),
        })
    }

    pub(crate) fn subkey(&self) -> Result<Option<Key>, Cause> {
        self.subkey.map(|subkey| key(subkey, "the client's subkey")).transpose()
    }

    /// The token with `AP-REP`, which proves that the service could read the ticket.
    pub(crate) fn reply(&self, session_key: &Key) -> Vec<u8> {
        let reply_part = [
            (reply_part::TIME, self.encoded_time.to_vec()),
            (reply_part::MICROSECONDS, der::encode_integer(self.microseconds)),
            (reply_part::SEQUENCE_NUMBER, der::encode_integer(self.sequence)),
        ];
        let cipher = session_key.encrypt(Usage::Reply, &der::encode_message(ENC_AP_REP_PART, &reply_part));

        let encrypted_part = [
            (encrypted::TYPE, der::encode_integer(session_key.kind() as u32)),
            (encrypted::CIPHER, der::encode(OCTET_STRING, &cipher)),
        ];
        let fields = [
            (reply::VERSION, der::encode_integer(PROTOCOL_VERSION)),
            (reply::MESSAGE_TYPE, der::encode_integer(AP_REP.into())),
            (reply::ENCRYPTED_PART, der::encode_fields(&encrypted_part)),
        ];
        encode_token(REPLY_TOKEN, &der::encode_message(AP_REP, &fields))
    }
}

pub(crate) fn encode_token(token_id: [u8; 2], message: &[u8]) -> Vec<u8> {
    let mechanism = der::encode(OBJECT_IDENTIFIER, &KERBEROS_OID);
    der::encode(APPLICATION, &[&mechanism[..], &token_id[..], message].concat())
}

/// Reads the lowest byte of the flags that GSS-API puts into an authenticator in place of a checksum.
fn gss_flags(checksum: Fields<'_>) -> Result<u8, Malformed> {
    let is_gss = checksum.integer(typed::TYPE)? == GSS_CHECKSUM;
    match checksum.content(typed::VALUE, OCTET_STRING)?.get(GSS_FLAGS_OFFSET) {
        Some(flags) if is_gss => Ok(*flags),
        _ => Err(Malformed("the authenticator was not made for GSS-API")),
    }
}

/// Reads a principal from two fields: its realm, and the RFC's type `PrincipalName`.
fn name(fields: Fields<'_>, realm_field: u8, name_field: u8) -> Result<Name, Malformed> {
    Ok(Name { realm: fields.string(realm_field)?, components: fields.sequence(name_field)?.strings(typed::VALUE)? })
}

/// Reads the RFC's type `EncryptionKey`.
fn key(fields: Fields<'_>, key_description: &'static str) -> Result<Key, Cause> {
    let number = fields.integer(typed::TYPE)?.cast_signed();
    let kind = EncryptionType::from_number(number).ok_or(Cause::UnsupportedType { what: key_description, number })?;
    let bytes = fields.content(typed::VALUE, OCTET_STRING)?;
    Ok(Key::new(kind, bytes).ok_or(Malformed("a key has the wrong length"))?)
}
