//! A key and a certificate for tests.

/// `openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256`, and a certificate for it.
pub const KEY: &str = "\
    -----BEGIN PRIVATE KEY-----\n\
    MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgnMb8N1tV3Sca2D7x\n\
    HNir9NMvZliSPVmBxF2oDgnKoRyhRANCAAQgUU6MuqiPuJUMwi1g+WYd+8x17x54\n\
    V8HvK6DaIfPlKhd3B21gR2vbiqqu1Pyu6WL0Osw0DkT+HELdQH3/kAZZ\n\
    -----END PRIVATE KEY-----\n";
pub const CERTIFICATE: &str = "\
    -----BEGIN CERTIFICATE-----\n\
    MIIBdDCCARugAwIBAgIUJIAmjLLNIFsWaeWQqUvRjBuCVNEwCgYIKoZIzj0EAwIw\n\
    DzENMAsGA1UEAwwEdGVzdDAgFw0yNjEyMjQwMDM0MTBaGA8yMTI2MTEzMDAwMzQx\n\
    MFowDzENMAsGA1UEAwwEdGVzdDBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABCBR\n\
    Toy6qI+4lQzCLWD5Zh37zHXvHnhXwe8roNoh8+UqF3cHbWBHa9uKqq7U/K7pYvQ6\n\
    zDQORP4cQt1Aff+QBlmjUzBRMB0GA1UdDgQWBBSTt9hsTPEqivzWRg6q8w1n4zNX\n\
    PjAfBgNVHSMEGDAWgBSTt9hsTPEqivzWRg6q8w1n4zNXPjAPBgNVHRMBAf8EBTAD\n\
    AQH/MAoGCCqGSM49BAMCA0cAMEQCIFz1HuHAlQTU+h44U6srr46lswtdAoA1/6c9\n\
    e1z7LmA+AiAEeIPIOARwijlSwVNfZ2RS/QkGm2woB5ju5jt+9r0C5g==\n\
    -----END CERTIFICATE-----\n";

/// The text as it comes out of variables, YAML, JSON and shells.
pub fn reformatted(pem: &str) -> Vec<String> {
    let joined = |separator: &str| pem.trim_end().lines().collect::<Vec<_>>().join(separator);
    vec![
        pem.to_owned(),
        joined("\r\n"),
        joined("\r"),
        joined("\\n"),
        joined("\\r\\n"),
        joined("\\\\n"),
        joined(" "),
        joined(""),
        joined("\n    "),
        joined("\\n\\\n"),
        format!("\"{}\"", joined("\\n")),
        format!("Bag Attributes\n    friendlyName: x\n{pem}"),
    ]
}
