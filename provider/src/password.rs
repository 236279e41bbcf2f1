//! The check of a password that Terraform's `file()` has read.

use lockgate_tfplugin::{AttributePath, Diagnostic, Field};

/// Warns of invisible characters at the ends of a password.
///
/// `file()` keeps the last line end and a byte order mark, which the command line and most clients remove from a password file.
pub(crate) fn password_from_file_warning(password: &Field<String>, path: AttributePath) -> Option<Diagnostic> {
    let password = password.as_str()?;
    let problem = if password.starts_with('\u{feff}') {
        "begins with a byte order mark"
    } else if password.ends_with(['\r', '\n']) {
        "ends with a line break"
    } else if password.trim() != password {
        "begins or ends with whitespace"
    } else {
        return None;
    };

    let detail = "It is used as part of the password, so logins fail unless both sides have it. To read a password from a file, write \
         trimspace(trimprefix(file(PATH), \"\\uFEFF\")).";
    Some(Diagnostic::warning(format!("{path} {problem}"), detail).at(path))
}
