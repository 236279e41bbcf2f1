//! The checks of a quota's configuration.

use std::net::IpAddr;

use lockgate_tfplugin::{Diagnostic, Number};

use super::import_id;
use super::model::{QuotaModel, QuotaRate};
use crate::resources::invalid_attribute;

pub(super) fn entity_error(config: &QuotaModel) -> Option<Diagnostic> {
    if config.user.is_null() && config.client_id.is_null() && config.ip.is_null() {
        let detail = "A quota needs an entity: set user, client_id, both, or ip.";
        return Some(invalid_attribute("user", detail));
    }

    let ip = config.ip.as_str();
    for (attribute, field) in [("user", &config.user), ("client_id", &config.client_id)] {
        if field.as_str() == Some("") {
            let detail = format!("{attribute} is \"\", and must be a name, or \"<default>\" for the default.");
            return Some(invalid_attribute(attribute, detail));
        }
        if let Some(ip) = ip
            && let Some(name) = field.as_str()
        {
            let detail = format!(
                "ip is {ip:?}, and {attribute} is {name:?}: ip cannot be combined with user or client_id. Remove one of \
                 them; a quota can name user, client_id, both, or ip."
            );
            return Some(invalid_attribute("ip", detail));
        }
    }

    let ip = ip?;
    if ip == import_id::DEFAULT_ENTITY_NAME || ip.parse::<IpAddr>().is_ok() {
        return None;
    }
    let detail =
        format!("ip is {ip:?}, and must be an address such as 10.0.0.1 or ::1, or \"<default>\" for the default.");
    Some(invalid_attribute("ip", detail))
}

/// Explains why the value of a rate is invalid for the configuration's entity, if it is.
pub(super) fn rate_problem(rate: &QuotaRate, number: &Number, config: &QuotaModel) -> Option<String> {
    let name = rate.name;
    let has_user_or_client = config.user.known().is_some() || config.client_id.known().is_some();
    if rate.is_for_ip && has_user_or_client && config.ip.is_null() {
        return Some(format!(
            "{name} is {number}, and is allowed only with ip: users and client ids have no such rate."
        ));
    }
    if !rate.is_for_ip && config.ip.known().is_some() && !has_user_or_client {
        return Some(format!("{name} is {number}, and ip is allowed only with connection_creation_rate."));
    }

    let is_valid = match rate.largest_whole_number {
        Some(largest_whole_number) => number.as_i64().is_some_and(|value| (1..=largest_whole_number).contains(&value)),
        None => number.as_f64().is_some_and(|value| value > 0.0),
    };
    if is_valid { None } else { Some(format!("{name} is {number}, and must be {}.", rate.allowed_values_in_messages)) }
}
