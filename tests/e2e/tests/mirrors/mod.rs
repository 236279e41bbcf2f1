//! Lockgate's own mirrors, with Apache Kafka and with Lockgate as their source.

mod compare;
mod control;
mod defaults;
mod drill;
mod gaps;
mod groups;
mod logins;
pub(crate) mod migration;
mod named_credentials;
mod old_formats;
mod page;
mod pair;
mod problems;
mod restored_copy;
mod share_groups;
mod sources;
mod standby;
mod stop;
mod streams;
