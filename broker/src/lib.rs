//! The program `lockgate`: the command tree, and what a broker's process needs around [`lockgate_server`].

pub mod cli;
pub mod instance;
pub mod logging;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
