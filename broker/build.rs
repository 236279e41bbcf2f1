//! Makes the linker keep only one of all functions with the same machine code. Generic code leaves many in a release.

use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

const FOLD_IDENTICAL_CODE: &str = "-Wl,--icf=all";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var("PROFILE")? == "release"
        && linker_can_fold(&env::var("RUSTC")?, &env::var("TARGET")?, &env::var("OUT_DIR")?)?
    {
        println!("cargo::rustc-link-arg-bins={FOLD_IDENTICAL_CODE}");
    }
    Ok(())
}

/// LLVM's linker has the option, but not GNU's or Apple's. Which one rustc uses depends on the target and on how Rust was installed.
fn linker_can_fold(rustc: &str, target: &str, folder: &str) -> io::Result<bool> {
    let source = Path::new(folder).join("probe.rs");
    fs::write(&source, "fn main() {}")?;

    let mut command = Command::new(rustc);
    command.arg(source).args(["--target", target, "--out-dir", folder]);
    command.arg(format!("-Clink-arg={FOLD_IDENTICAL_CODE}"));
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        command.arg(format!("-Clinker={linker}"));
    }
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    command.args(flags.split_terminator('\x1f'));
    Ok(command.output()?.status.success())
}
