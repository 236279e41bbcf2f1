//! `lockgate completion`.

use std::io::{self, Write};

use clap::Args;
use clap_complete::Shell;
use lockgate_cli::CliResult;

#[derive(Debug, Args)]
pub(super) struct CompletionArgs {
    /// The shell that reads the script
    shell: Shell,
}

pub(super) fn run(args: &CompletionArgs) -> CliResult {
    // The script goes into a buffer first, because the generator would panic if stdout were a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut super::command(), "lockgate", &mut script);
    Ok(io::stdout().write_all(&script)?)
}
