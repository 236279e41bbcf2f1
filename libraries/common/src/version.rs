//! The output of `lockgate --version`, and its parser.

/// Follows the version of a build with the `dev` profile.
const DEVELOPMENT_MARK: &str = " (development build)";

/// The text that this build prints after the program's name.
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
        Some(match description.strip_suffix(DEVELOPMENT_MARK) {
            Some(version) => Self { version, is_development: true },
            None => Self { version: description, is_development: false },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_separates_version_and_mark() {
        let parse = |output| ProgramVersion::parse(output).map(|parsed| (parsed.version, parsed.is_development));
        assert_eq!(parse("lockgate 1.2.3\n"), Some(("1.2.3", false)));
        let own = format!("lockgate {DESCRIPTION}\n");
        assert_eq!(parse(&own), Some((env!("CARGO_PKG_VERSION"), cfg!(debug_assertions))));
        assert_eq!(parse("lockgate"), None);
        assert_eq!(parse("sh: lockgate: not found"), None);
    }
}
