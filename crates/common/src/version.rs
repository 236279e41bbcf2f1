//! What `lockgate --version` prints.

/// Follows the version of a build with the `dev` profile.
const DEVELOPMENT_MARK: &str = " (development build)";

/// What this build prints after the program's name.
pub const DESCRIPTION: &str = if cfg!(debug_assertions) {
    concat!(env!("CARGO_PKG_VERSION"), " (development build)")
} else {
    env!("CARGO_PKG_VERSION")
};

/// The warning of commands that are about to install a development build on other machines.
pub const DEVELOPMENT_WARNING: &str = "this lockgate is a development build, which is several times slower than a release build. \
    For production, use the program from `cargo install --locked --path broker`, or a package from `make dist`.";

/// The output of `lockgate --version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProgramVersion<'a> {
    pub version: &'a str,
    pub is_development: bool,
}

impl<'a> ProgramVersion<'a> {
    /// `None` for the output of another program.
    pub fn parse(output: &'a str) -> Option<Self> {
        let description = output.trim().strip_prefix("lockgate ")?;
        let development = description.strip_suffix(DEVELOPMENT_MARK);
        Some(Self { version: development.unwrap_or(description), is_development: development.is_some() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_separates_version_and_mark() {
        let parse = |output| ProgramVersion::parse(output).map(|parsed| (parsed.version, parsed.is_development));
        assert_eq!(parse("lockgate 0.1.0\n"), Some(("0.1.0", false)));
        let own = format!("lockgate {DESCRIPTION}\n");
        assert_eq!(parse(&own), Some((env!("CARGO_PKG_VERSION"), cfg!(debug_assertions))));
        assert_eq!(parse("lockgate"), None);
        assert_eq!(parse("sh: lockgate: not found"), None);
    }
}
