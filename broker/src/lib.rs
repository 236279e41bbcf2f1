//! The Lockgate broker. A request flows one way: socket → protocol → auth → service → log → store.

pub mod auth;
pub mod cli;
pub mod cluster;
pub mod config;
pub mod connection;
pub mod console;
mod hcl;
pub mod http;
pub mod instance;
pub mod limits;
pub mod logging;
pub mod metrics;
pub mod protocol;
pub mod schema_registry;
pub mod server;
pub mod service;
pub mod tls;
pub mod trust;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
