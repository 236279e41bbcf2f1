//! The numbers of the fields in Kerberos' messages, from the ASN.1 definitions of RFC 4120.

/// `AP-REQ`.
pub(crate) mod request {
    pub(crate) const VERSION: u8 = 0;
    #[cfg(any(test, feature = "testing"))]
    pub(crate) const MESSAGE_TYPE: u8 = 1;
    pub(crate) const OPTIONS: u8 = 2;
    pub(crate) const TICKET: u8 = 3;
    pub(crate) const AUTHENTICATOR: u8 = 4;
}

/// `Ticket`.
pub(crate) mod ticket {
    #[cfg(any(test, feature = "testing"))]
    pub(crate) const VERSION: u8 = 0;
    pub(crate) const SERVICE_REALM: u8 = 1;
    pub(crate) const SERVICE_NAME: u8 = 2;
    pub(crate) const ENCRYPTED_PART: u8 = 3;
}

/// `EncTicketPart`.
pub(crate) mod ticket_part {
    pub(crate) const FLAGS: u8 = 0;
    pub(crate) const SESSION_KEY: u8 = 1;
    pub(crate) const CLIENT_REALM: u8 = 2;
    pub(crate) const CLIENT_NAME: u8 = 3;
    pub(crate) const TRANSITED: u8 = 4;
    pub(crate) const AUTHENTICATION_TIME: u8 = 5;
    pub(crate) const START_TIME: u8 = 6;
    pub(crate) const END_TIME: u8 = 7;
    #[cfg(any(test, feature = "testing"))]
    pub(crate) const AUTHORIZATION_DATA: u8 = 10;
}

/// `Authenticator`.
pub(crate) mod authenticator {
    #[cfg(any(test, feature = "testing"))]
    pub(crate) const VERSION: u8 = 0;
    pub(crate) const CLIENT_REALM: u8 = 1;
    pub(crate) const CLIENT_NAME: u8 = 2;
    pub(crate) const CHECKSUM: u8 = 3;
    pub(crate) const MICROSECONDS: u8 = 4;
    pub(crate) const TIME: u8 = 5;
    pub(crate) const SUBKEY: u8 = 6;
    pub(crate) const SEQUENCE_NUMBER: u8 = 7;
}

/// `AP-REP`.
pub(crate) mod reply {
    pub(crate) const VERSION: u8 = 0;
    pub(crate) const MESSAGE_TYPE: u8 = 1;
    pub(crate) const ENCRYPTED_PART: u8 = 2;
}

/// `EncAPRepPart`.
pub(crate) mod reply_part {
    pub(crate) const TIME: u8 = 0;
    pub(crate) const MICROSECONDS: u8 = 1;
    pub(crate) const SEQUENCE_NUMBER: u8 = 3;
}

/// `EncryptedData`.
pub(crate) mod encrypted {
    pub(crate) const TYPE: u8 = 0;
    pub(crate) const KEY_VERSION: u8 = 1;
    pub(crate) const CIPHER: u8 = 2;
}

/// `EncryptionKey`, `Checksum`, `TransitedEncoding` and `PrincipalName`.
pub(crate) mod typed {
    pub(crate) const TYPE: u8 = 0;
    pub(crate) const VALUE: u8 = 1;
}
