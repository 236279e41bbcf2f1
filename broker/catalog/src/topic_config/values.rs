//! Checks and normalizes the value of a topic, group or broker config.

use super::{ConfigType, ValidValues};
use crate::limits;
use crate::share_config::OffsetReset;

/// Checks a value of a topic or broker config.
pub fn check_value(name: &str, kind: ConfigType, valid: ValidValues, value: &str) -> Result<(), String> {
    check_length(name, value)?;

    let text = value.trim();
    let invalid = |why: &str| Err(format!("Invalid value {value} for configuration {name}: {why}"));
    match valid {
        ValidValues::Boolean if text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false") => Ok(()),
        ValidValues::Boolean => invalid("Expected value to be either true or false"),
        ValidValues::Number { min, max } => match text.parse::<i64>().ok().filter(|number| fits_type(kind, *number)) {
            Some(number) if number < min => invalid(&format!("Value must be at least {min}")),
            Some(number) if number > max => invalid(&format!("Value must be no more than {max}")),
            Some(_) => Ok(()),
            None => invalid(&format!("Not a number of type {}", type_name(kind))),
        },
        ValidValues::NumberOr { min, max, other } => match text.parse::<i64>() {
            Ok(number) if (min..=max).contains(&number) || number == other => Ok(()),
            Ok(_) => invalid(&format!("Value must be between {min} and {max} or equal to {other}")),
            Err(_) => invalid(&format!("Not a number of type {}", type_name(kind))),
        },
        ValidValues::Ratio => match text.parse::<f64>() {
            Ok(number) if (0.0..=1.0).contains(&number) => Ok(()),
            Ok(number) if number > 1.0 => invalid("Value must be no more than 1"),
            Ok(number) if number < 0.0 => invalid("Value must be at least 0"),
            _ => invalid("Not a number of type DOUBLE"),
        },
        ValidValues::OneOf(allowed) if allowed.contains(&text) => Ok(()),
        ValidValues::OneOf(allowed) => invalid(&format!("String must be one of: {}", allowed.join(", "))),
        ValidValues::ListOf(allowed) => {
            let items: Vec<_> = list_items(text).collect();
            if let Some(item) = items.iter().find(|item| !allowed.contains(item)) {
                let message = format!("String must be one of: {}", allowed.join(", "));
                return Err(format!("Invalid value {item} for configuration {name}: {message}"));
            }
            Ok(())
        }
        ValidValues::OffsetReset if OffsetReset::parse(text).is_some() => Ok(()),
        ValidValues::OffsetReset => invalid(&format!(
            "Invalid value `{text}` for configuration {name}. The value must be either 'earliest', 'latest' or of the \
             format 'by_duration:<PnDTnHnMn.nS>'."
        )),
        ValidValues::Any => Ok(()),
        ValidValues::Unsupported { off_value, .. } if text.eq_ignore_ascii_case(off_value) => Ok(()),
        ValidValues::Unsupported { off_value, feature } => {
            invalid(&format!("Lockgate does not support {feature}; remove the config, or set it to {off_value}"))
        }
        ValidValues::ThrottledReplicas
            if text.is_empty() || text == "*" || list_items(text).all(is_partition_and_broker) =>
        {
            Ok(())
        }
        ValidValues::ThrottledReplicas => {
            invalid("Must be the literal '*' or a list of replicas in the form [partitionId]:[brokerId]")
        }
    }
}

fn is_partition_and_broker(item: &str) -> bool {
    item.split_once(':')
        .is_some_and(|(partition, broker)| partition.parse::<u32>().is_ok() && broker.parse::<u32>().is_ok())
}

fn fits_type(kind: ConfigType, number: i64) -> bool {
    match kind {
        ConfigType::Int => i32::try_from(number).is_ok(),
        ConfigType::Short => i16::try_from(number).is_ok(),
        _ => true,
    }
}

fn type_name(kind: ConfigType) -> &'static str {
    match kind {
        ConfigType::Boolean => "BOOLEAN",
        ConfigType::String => "STRING",
        ConfigType::Int => "INT",
        ConfigType::Short => "SHORT",
        ConfigType::Long => "LONG",
        ConfigType::Double => "DOUBLE",
        ConfigType::List => "LIST",
    }
}

/// Removes spaces around a value, or around the items of a list.
pub fn normalize(kind: ConfigType, value: &str) -> String {
    match kind {
        ConfigType::List => list_items(value).collect::<Vec<_>>().join(","),
        _ => value.trim().to_owned(),
    }
}

/// Checks only the length of a value. The error does not quote it.
pub fn check_length(name: &str, value: &str) -> Result<(), String> {
    if value.len() > limits::MAX_STORED_CONFIG_VALUE_BYTES {
        return Err(format!(
            "Invalid value for configuration {name}: longer than {} bytes",
            limits::MAX_STORED_CONFIG_VALUE_BYTES
        ));
    }
    Ok(())
}

pub fn list_items(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty())
}
