//! What a client says about itself in ApiVersions.

use kafka_protocol::messages::{ApiKey, ApiVersionsRequest};

use super::EncodedRequest;

const FIRST_VERSION_WITH_SOFTWARE: i16 = 3;

/// The name and version of the client's library (KIP-511), if the request has them. Each is cut to 64 characters.
pub fn client_software(request: &EncodedRequest) -> Option<String> {
    if request.api.key != ApiKey::ApiVersions || request.version < FIRST_VERSION_WITH_SOFTWARE {
        return None;
    }

    let request: ApiVersionsRequest = request.decode().ok()?;
    Some(format!("{:.64} {:.64}", request.client_software_name.as_str(), request.client_software_version.as_str()))
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    fn software(body: &[u8]) -> Option<String> {
        let header = b"\0\x12\0\x05\0\0\0\0\xff\xff\0";
        client_software(&EncodedRequest::parse([header, body].concat().into()).expect("a valid header"))
    }

    #[test]
    fn software_is_cut_and_truncated_requests_have_none() {
        let mut rng = lockgate_seed::rng(1242);
        for _ in 0..500 {
            let texts = ["n", "v", "c"].map(|letter| letter.repeat(rng.random_range(0..100)));
            let node_id = rng.random_range(0..=i32::MAX);
            let mut body: Vec<u8> =
                texts.iter().flat_map(|text| [text.len() as u8 + 1].into_iter().chain(text.bytes())).collect();
            body.extend(node_id.to_be_bytes().into_iter().chain([0]));

            assert_eq!(software(&body), Some(format!("{:.64} {:.64}", texts[0], texts[1])));
            assert_eq!(software(&body[..rng.random_range(0..body.len())]), None);
        }
    }
}
