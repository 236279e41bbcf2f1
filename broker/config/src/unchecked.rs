//! Reads single settings of a config that cannot be loaded, so that a broker can still report why.

use std::ffi::OsString;
use std::path::Path;

use lockgate_common::text;
use toml::de::DeTable;

use super::environment::ENV_PREFIX;

/// The text of a setting such as `cluster.url`, from its variable or else from the readable part of the file.
pub fn unchecked_setting(
    path: Option<&Path>,
    env: impl IntoIterator<Item = (OsString, OsString)>,
    key: &str,
) -> Option<String> {
    let variable = format!("{ENV_PREFIX}{}", key.replace('.', "__"));
    match env.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(&variable)) {
        Some((_, value)) => value.into_string().ok(),
        None => {
            let file_text = text::read(path?).ok()?;
            setting_in(&file_text, key)
        }
    }
}

fn setting_in(file_text: &str, key: &str) -> Option<String> {
    let (table, _errors) = DeTable::parse_recoverable(file_text);
    let mut parts = key.split('.');
    let mut value = table.get_ref().get(parts.next()?)?;
    for part in parts {
        value = value.get_ref().get(part)?;
    }
    value.get_ref().as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_is_read_despite_errors_around_it() {
        let url = "[cluster]\nurl = \"s3://b/p\"\n";
        for file in [
            format!("unknown = 1\n{url}shards = \"many\"\n"),
            format!("node_id = \n{url}"),
            format!("data = \"unclosed\n{url}"),
            format!("{url}zone = a b\n[log\n"),
        ] {
            assert_eq!(setting_in(&file, "cluster.url").as_deref(), Some("s3://b/p"), "{file}");
        }
        for file in ["", "cluster = 1", "[cluster]\nurl = 1", "url = \"s3://b/p\""] {
            assert_eq!(setting_in(file, "cluster.url"), None, "{file}");
        }
    }

    #[test]
    fn variable_overrides_the_file() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(file.path(), "revision = \"old\"\ncluster.url = \"s3://file\"").expect("written");
        let read =
            |key| unchecked_setting(Some(file.path()), [("LOCKGATE_CLUSTER__URL".into(), "s3://env".into())], key);
        assert_eq!((read("cluster.url").as_deref(), read("revision").as_deref()), (Some("s3://env"), Some("old")));
    }
}
