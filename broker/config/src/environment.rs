//! Overrides settings of the config file with environment variables.

use std::ffi::OsString;

use toml::{Table, Value};

use super::load::{ANY_NAME, SettingOrigins, TOPIC_DEFAULTS, join, section_of_list, suggest_key};

/// Prefix of variables that override settings: `LOCKGATE_LIMITS__CONNECTIONS` is `limits.connections`.
pub(super) const ENV_PREFIX: &str = "LOCKGATE_";
/// The command line's variable for the cluster's URL. It is not the section `cluster`, whose keys have variables of
/// their own.
const COMMAND_LINE_CLUSTER: &str = "LOCKGATE_CLUSTER";

/// Writes the variables into `table`, which has the content of the file. `settings` has all known keys.
pub(super) fn apply_environment(
    table: &mut Table,
    env: impl IntoIterator<Item = (OsString, OsString)>,
    settings: &Table,
    origin: &mut SettingOrigins,
    problems: &mut Vec<String>,
) {
    let mut variables: Vec<_> = env
        .into_iter()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
        .filter(|(name, _)| name.starts_with(ENV_PREFIX))
        .collect();
    // The variables are sorted, so that listener 0 exists before listener 1.
    variables.sort();

    for (name, value) in variables {
        let path: Vec<String> = name[ENV_PREFIX.len()..].split("__").map(str::to_ascii_lowercase).collect();
        // The command line's variables have the same prefix, so an unknown name without a section is no error.
        let is_unknown_without_section = path.len() == 1 && !settings.contains_key(&path[0]);
        if is_unknown_without_section || name == COMMAND_LINE_CLUSTER {
            continue;
        }

        let result = match value.into_string() {
            Ok(value) => set_from_variable(table, settings, &path, &value),
            Err(_) => Err("is not UTF-8".to_owned()),
        };
        match result {
            Ok(key) => {
                origin.variables.insert(key, name);
            }
            Err(problem) => problems.push(format!("environment variable {name}: {problem}")),
        }
    }
}

/// Sets the value at `path`, such as `["listeners", "0", "bind"]`, in the file's `table`. `settings` has all known keys.
/// Returns the full key.
fn set_from_variable(
    mut table: &mut Table,
    mut settings: &Table,
    path: &[String],
    text: &str,
) -> Result<String, String> {
    if let [section, name] = path
        && section == TOPIC_DEFAULTS
    {
        let name = name.replace('_', ".");
        let section = table.entry(section).or_insert_with(|| Value::Table(Table::new()));
        let section = section.as_table_mut().ok_or("`topic_defaults` is not a section in the file")?;
        section.insert(name.clone(), Value::String(text.to_owned()));
        return Ok(join(TOPIC_DEFAULTS, &name));
    }

    let Some((last, sections)) = path.split_last() else {
        return Err("does not name a setting".to_owned());
    };

    // `table` and `settings` descend together. Sections that the file lacks are created on the way.
    let mut prefix = String::new();
    let mut sections = sections.iter();
    while let Some(section) = sections.next() {
        let key = join(&prefix, section);
        let unknown = || format!("`{key}` is not a section{}", suggest_key(&prefix, section, settings));
        let known = settings.get(section).or_else(|| settings.get(ANY_NAME)).ok_or_else(unknown)?;

        if let Some(inner) = known.as_table() {
            let entry = table.entry(section).or_insert_with(|| Value::Table(Table::new()));
            table = entry.as_table_mut().ok_or_else(|| format!("`{key}` is not a section in the file"))?;
            prefix = key;
            settings = inner;
        } else if let Some(inner) = section_of_list(known) {
            let index = sections.next().and_then(|index| index.parse::<usize>().ok());
            let index =
                index.ok_or_else(|| format!("`{key}` must be followed by an index, as in {section}__0__name"))?;

            let entry = table.entry(section).or_insert_with(|| Value::Array(Vec::new()));
            let items = entry.as_array_mut().ok_or_else(|| format!("`{key}` is not a list in the file"))?;
            if index == items.len() {
                items.push(Value::Table(Table::new()));
            }

            let next = items.len();
            let item = items.get_mut(index).and_then(Value::as_table_mut);
            table = item.ok_or_else(|| format!("`{key}.{index}` does not exist; the next index is {next}"))?;
            prefix = format!("{key}.{index}");
            settings = inner;
        } else {
            return Err(unknown());
        }
    }

    let key = join(&prefix, last);
    let known = settings
        .get(last)
        .ok_or_else(|| format!("`{key}` is not a setting{}", suggest_key(&prefix, last, settings)))?;
    let value = parse_value(known, text).map_err(|want| format!("`{key}` {want}, not {text:?}"))?;
    table.insert(last.clone(), value);
    Ok(key)
}

/// Converts a variable's text to the type of the setting.
fn parse_value(known: &Value, text: &str) -> Result<Value, &'static str> {
    let items = |text: &str| text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(Value::from).collect();
    match known {
        Value::Integer(_) => text.trim().parse().map(Value::Integer).map_err(|_| "must be an integer"),
        Value::Boolean(_) => text.trim().parse().map(Value::Boolean).map_err(|_| "must be true or false"),
        Value::Array(list) if !list.first().is_some_and(Value::is_table) => {
            if text.starts_with("[\"") || text == "[]" {
                // The JSON form is for lists whose items contain commas.
                text.parse().map_err(|_| "must be items with commas between them, or a list as in JSON")
            } else {
                Ok(Value::Array(items(text)))
            }
        }
        Value::Array(_) | Value::Table(_) => Err("is a section and needs one variable for each of its keys"),
        _ => Ok(Value::String(text.to_owned())),
    }
}
