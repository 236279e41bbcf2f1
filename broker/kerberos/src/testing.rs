//! Keytabs and logins without a KDC, including those that no KDC or client would make.

use time::OffsetDateTime;

use crate::context::Sender;
use crate::crypto::{Key, Usage};
use crate::der::{self, BIT_STRING, GENERAL_STRING, GENERALIZED_TIME, OCTET_STRING, SEQUENCE};
use crate::der::{encode, encode_fields, encode_integer};
use crate::fields::{authenticator, encrypted, request, ticket, ticket_part, typed};
use crate::messages::{self, GSS_CHECKSUM, GSS_FLAG_MUTUAL, GSS_FLAGS_OFFSET, PROTOCOL_VERSION};
use crate::{EncryptionType, Name, SecurityContext, keytab};

/// The type of a value whose type the broker does not read.
const ANY_TYPE: u32 = 1;

/// Parses a name such as `service/host@REALM`.
pub fn name(text: &str) -> Name {
    let (components, realm) = text.rsplit_once('@').expect("a name has a realm");
    Name { components: components.split('/').map(str::to_owned).collect(), realm: realm.to_owned() }
}

/// A key that consists of one repeated byte.
#[derive(Clone, Copy)]
pub struct TestKey {
    pub type_number: u16,
    pub byte: u8,
}

impl TestKey {
    /// The type to encrypt with. A key whose type is not supported encrypts as `Aes128Sha1`.
    fn kind(self) -> EncryptionType {
        EncryptionType::from_number(self.type_number.into()).unwrap_or(EncryptionType::Aes128Sha1)
    }

    fn bytes(self) -> Vec<u8> {
        vec![self.byte; self.kind().key_bytes()]
    }

    pub(crate) fn key(self) -> Key {
        Key::new(self.kind(), &self.bytes()).expect("the length is the type's")
    }

    fn encode(self) -> Vec<u8> {
        encode_typed(self.type_number.into(), &self.bytes())
    }

    fn encrypt(self, usage: Usage, version: u32, plain: &[u8]) -> Vec<u8> {
        let cipher = encode(OCTET_STRING, &self.key().encrypt(usage, plain));
        encode_fields(&[
            (encrypted::TYPE, encode_integer(self.type_number.into())),
            (encrypted::KEY_VERSION, encode_integer(version)),
            (encrypted::CIPHER, cipher),
        ])
    }
}

/// A keytab with the service keys of these logins.
pub fn keytab(logins: &[&Login]) -> Vec<u8> {
    let counted = |bytes: &[u8]| [&(bytes.len() as u16).to_be_bytes()[..], bytes].concat();
    let mut file = keytab::MAGIC.to_vec();
    for Login { service, service_key, key_version, .. } in logins.iter().copied() {
        let mut entry = (service.components.len() as u16).to_be_bytes().to_vec();
        entry.extend([&service.realm].into_iter().chain(&service.components).flat_map(|text| counted(text.as_bytes())));
        entry.extend([0, 0, 0, 1, 0, 0, 0, 0, *key_version as u8]);
        entry.extend(service_key.type_number.to_be_bytes());
        entry.extend(counted(&service_key.bytes()));
        entry.extend(key_version.to_be_bytes());
        file.extend((entry.len() as u32).to_be_bytes());
        file.extend(entry);
    }
    file
}

/// What KDC and client put into a first token.
#[derive(Clone)]
pub struct Login {
    pub client: Name,
    pub service: Name,
    pub service_key: TestKey,
    pub key_version: u32,
    pub session_key: TestKey,
    pub subkey: Option<TestKey>,
    pub ticket_flags: u32,
    pub transited: &'static str,
    pub starts_ms: i64,
    pub ends_ms: i64,
    /// Size of the ticket's authorization data, where Active Directory lists groups.
    pub authorization_bytes: usize,
    pub client_ms: i64,
    pub is_mutual: bool,
}

impl Login {
    /// A login of `alice@EXAMPLE.COM` at `kafka/broker@EXAMPLE.COM`, with a ticket for an hour.
    pub fn at(now_ms: i64) -> Self {
        Self {
            client: name("alice@EXAMPLE.COM"),
            service: name("kafka/broker@EXAMPLE.COM"),
            service_key: TestKey { type_number: EncryptionType::Aes256Sha1 as u16, byte: 1 },
            key_version: 2,
            session_key: TestKey { type_number: EncryptionType::Aes256Sha1 as u16, byte: 2 },
            subkey: None,
            ticket_flags: 0,
            transited: "",
            starts_ms: now_ms,
            ends_ms: now_ms + 3_600_000,
            authorization_bytes: 0,
            client_ms: now_ms,
            is_mutual: false,
        }
    }

    /// The first token, with a new authenticator.
    pub fn token(&self) -> Vec<u8> {
        self.token_of(&self.ticket(), &self.authenticator())
    }

    /// The first token, with any bytes as the decrypted ticket and authenticator.
    pub fn token_of(&self, ticket: &[u8], authenticator: &[u8]) -> Vec<u8> {
        let ticket = [
            (ticket::VERSION, encode_integer(PROTOCOL_VERSION)),
            (ticket::SERVICE_REALM, encode_realm(&self.service)),
            (ticket::SERVICE_NAME, encode_components(&self.service)),
            (ticket::ENCRYPTED_PART, self.service_key.encrypt(Usage::Ticket, self.key_version, ticket)),
        ];
        let request = [
            (request::VERSION, encode_integer(PROTOCOL_VERSION)),
            (request::MESSAGE_TYPE, encode_integer(messages::AP_REQ.into())),
            (request::OPTIONS, encode_flags(0)),
            (request::TICKET, der::encode_message(messages::TICKET, &ticket)),
            (request::AUTHENTICATOR, self.session_key.encrypt(Usage::Authenticator, 0, authenticator)),
        ];
        messages::encode_token(messages::REQUEST_TOKEN, &der::encode_message(messages::AP_REQ, &request))
    }

    pub fn ticket(&self) -> Vec<u8> {
        let fields = [
            (ticket_part::FLAGS, encode_flags(self.ticket_flags)),
            (ticket_part::SESSION_KEY, self.session_key.encode()),
            (ticket_part::CLIENT_REALM, encode_realm(&self.client)),
            (ticket_part::CLIENT_NAME, encode_components(&self.client)),
            (ticket_part::TRANSITED, encode_typed(ANY_TYPE, self.transited.as_bytes())),
            (ticket_part::AUTHENTICATION_TIME, encode_time(self.starts_ms)),
            (ticket_part::END_TIME, encode_time(self.ends_ms)),
            (
                ticket_part::AUTHORIZATION_DATA,
                encode(SEQUENCE, &encode_typed(ANY_TYPE, &vec![0; self.authorization_bytes])),
            ),
        ];
        der::encode_message(messages::ENC_TICKET_PART, &fields)
    }

    pub fn authenticator(&self) -> Vec<u8> {
        let mut checksum = [0; GSS_FLAGS_OFFSET + 4];
        checksum[0] = 16;
        checksum[GSS_FLAGS_OFFSET] = if self.is_mutual { GSS_FLAG_MUTUAL } else { 0 };
        let mut fields = vec![
            (authenticator::VERSION, encode_integer(PROTOCOL_VERSION)),
            (authenticator::CLIENT_REALM, encode_realm(&self.client)),
            (authenticator::CLIENT_NAME, encode_components(&self.client)),
            (authenticator::CHECKSUM, encode_typed(GSS_CHECKSUM, &checksum)),
            (authenticator::MICROSECONDS, encode_integer((self.client_ms % 1000 * 1000) as u32)),
            (authenticator::TIME, encode_time(self.client_ms)),
        ];
        fields.extend(self.subkey.map(|subkey| (authenticator::SUBKEY, subkey.encode())));
        der::encode_message(messages::AUTHENTICATOR, &fields)
    }

    /// Signs a message for the broker.
    pub fn wrap(&self, message: &[u8]) -> Vec<u8> {
        self.context().sign(Sender::Client, message)
    }

    /// The message in a token of the broker.
    pub fn unwrap(&self, token: &[u8]) -> Option<Vec<u8>> {
        self.context().open(Sender::Broker, token)
    }

    fn context(&self) -> SecurityContext {
        SecurityContext { key: self.subkey.unwrap_or(self.session_key).key(), sequence: 0 }
    }
}

fn encode_typed(type_number: u32, bytes: &[u8]) -> Vec<u8> {
    encode_fields(&[(typed::TYPE, encode_integer(type_number)), (typed::VALUE, encode(OCTET_STRING, bytes))])
}

fn encode_realm(name: &Name) -> Vec<u8> {
    encode(GENERAL_STRING, name.realm.as_bytes())
}

fn encode_components(name: &Name) -> Vec<u8> {
    let strings: Vec<u8> = name.components.iter().flat_map(|text| encode(GENERAL_STRING, text.as_bytes())).collect();
    encode_fields(&[(typed::TYPE, encode_integer(ANY_TYPE)), (typed::VALUE, encode(SEQUENCE, &strings))])
}

fn encode_flags(flags: u32) -> Vec<u8> {
    encode(BIT_STRING, &u64::from(flags).to_be_bytes()[3..])
}

fn encode_time(ms: i64) -> Vec<u8> {
    let time = OffsetDateTime::from_unix_timestamp(ms / 1000).expect("a time before the year 10000");
    let (year, month, day) = time.to_calendar_date();
    let (hour, minute, second) = time.to_hms();
    let text = format!("{year:04}{:02}{day:02}{hour:02}{minute:02}{second:02}Z", u8::from(month));
    encode(GENERALIZED_TIME, text.as_bytes())
}
