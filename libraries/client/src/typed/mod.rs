//! What people type or paste into the command line and the console, taken as it was meant.

mod names;
mod units;

pub use names::{acl, exact_name_warning, name, principal, quota_entity, subject, user};
pub use units::{UnitError, config_value, rate, shown_value, with_unit};
