//! Import ids of quotas: `user=…`, `client-id=…`, `user=…,client-id=…` or `ip=…`, with `<default>` for the default entity and
//! `,` and `%` inside a name percent-encoded.

use lockgate_client::admin::{QuotaEntity, QuotaName};
use percent_encoding::percent_decode_str;

/// Its quota applies to all entities without their own. Kafka's tools use this name, too.
pub(crate) const DEFAULT_ENTITY_NAME: &str = "<default>";

/// Parses the name of a user, a client id or an IP address.
pub(crate) fn name(text: &str) -> QuotaName {
    if text == DEFAULT_ENTITY_NAME { QuotaName::Default } else { QuotaName::Named(text.to_owned()) }
}

pub(crate) fn text(name: &QuotaName) -> &str {
    match name {
        QuotaName::Default => DEFAULT_ENTITY_NAME,
        QuotaName::Named(text) => text,
    }
}

/// Parses an id. The error is a message for the user.
pub(super) fn parse(id: &str) -> Result<QuotaEntity, String> {
    parse_parts(id).ok_or_else(|| {
        format!(
            "{id:?} is not a valid quota id. Write it as user=NAME, client-id=ID, user=NAME,client-id=ID or ip=ADDRESS, \
             with {DEFAULT_ENTITY_NAME} for the default of a kind, and with , as %2C and % as %25 inside a name."
        )
    })
}

/// Parses the `kind=name` parts of an id. Returns `None` if a part is malformed or repeated, or if `ip` is not the only part.
fn parse_parts(id: &str) -> Option<QuotaEntity> {
    let mut entity = QuotaEntity::default();
    for part in id.split(',') {
        let (kind, value) = part.split_once('=')?;
        let field = match kind {
            "user" => &mut entity.user,
            "client-id" => &mut entity.client_id,
            "ip" => &mut entity.ip,
            _ => return None,
        };

        let value = percent_decode_str(value).decode_utf8().ok()?;
        let is_repeated = field.is_some();
        if value.is_empty() || is_repeated {
            return None;
        }
        *field = Some(name(&value));
    }

    let combines_ip_with_others = entity.ip.is_some() && (entity.user.is_some() || entity.client_id.is_some());
    if combines_ip_with_others { None } else { Some(entity) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> Option<QuotaName> {
        Some(QuotaName::Named(name.to_owned()))
    }

    #[test]
    fn a_valid_id_is_parsed_and_decoded() {
        let pair = parse("user=CN=a%2CO=50%25,client-id=<default>").expect("a valid id");
        assert_eq!((pair.user, pair.client_id), (named("CN=a,O=50%"), Some(QuotaName::Default)));
        assert_eq!(parse("client-id=app").expect("a valid id").client_id, named("app"));
        assert_eq!(parse("ip=10.0.0.1").expect("a valid id").ip, named("10.0.0.1"));
        assert_eq!(parse("user=%3Cdefault%3E").expect("a valid id").user, Some(QuotaName::Default));
    }

    #[test]
    fn an_invalid_id_is_an_error_with_the_form() {
        for id in ["", "alice", "user=", "user=a,user=b", "group=g", "ip=10.0.0.1,user=a", "user=a,", "user=%FF"] {
            let error = parse(id).expect_err(id);
            assert!(error.contains("user=NAME,client-id=ID"), "{error}");
        }
    }
}
