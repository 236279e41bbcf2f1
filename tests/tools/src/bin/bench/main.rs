//! Measurements, for release builds. `bench` without arguments lists the parts, and `bench provider-size` is
//! `make provider-size`.

mod provider_size;

fn main() -> anyhow::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.first().map(String::as_str) {
        Some("provider-size") => provider_size::run(&args[1..]),
        _ => lockgate_tools::bench::run(&args),
    }
}
