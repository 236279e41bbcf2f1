//! Reads and writes records, for all commands that do.

mod producer;
mod reader;

pub(crate) use producer::{Delivery, DeliveryError, Producer, ProducerConfig, Record};
pub(crate) use reader::{NO_END, Offsets, OnDeleted, Reader};
