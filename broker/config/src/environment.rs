//! Overrides settings of the config file with environment variables.
//!
//! A variable's name is a path of keys with `__` between them: `LOCKGATE_LISTENERS__0__BIND` sets `listeners.0.bind`.

use std::ffi::OsString;

use toml::{Table, Value};

use super::load::{ExpectedEntry, SettingOrigins, TOPIC_DEFAULTS, expected_entry, join, section_of_list, suggest_key};

/// Prefix of variables that override settings: `LOCKGATE_LIMITS__CONNECTIONS` is `limits.connections`.
pub(super) const ENV_PREFIX: &str = "LOCKGATE_";
/// The command line's variable for the cluster's URL. It is not the section `cluster`, whose keys have variables of
/// their own.
const COMMAND_LINE_CLUSTER: &str = "LOCKGATE_CLUSTER";

/// Writes the variables into `table`, which has the content of the file, and notes in `origin` which keys they have set.
pub(super) fn apply_environment(
    table: &mut Table,
    env: impl IntoIterator<Item = (OsString, OsString)>,
    schema: &Table,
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
        // The command line tool has variables with the same prefix, so an unknown name without a section is not an error.
        let is_unknown_without_section = path.len() == 1 && !schema.contains_key(&path[0]);
        if is_unknown_without_section || name == COMMAND_LINE_CLUSTER {
            continue;
        }

        let result = match value.into_string() {
            Ok(value) => set_from_variable(table, schema, &path, &value),
            Err(_) => Err("is not UTF-8".to_owned()),
        };
        match result {
            Ok(key) => {
                origin.variable_by_key.insert(key, name);
            }
            Err(problem) => problems.push(format!("environment variable {name}: {problem}")),
        }
    }
}

/// Sets the value at `path`, such as `["listeners", "0", "bind"]`, in the file's `table`. Returns the full key.
fn set_from_variable(table: &mut Table, schema: &Table, path: &[String], text: &str) -> Result<String, String> {
    match path {
        [] => Err("does not name a setting".to_owned()),
        [section, name] if section == TOPIC_DEFAULTS => set_topic_default(table, name, text),
        [sections @ .., name] => set_setting(table, schema, sections, name, text),
    }
}

/// Sets a key of `[topic_defaults]`, and returns its full key. The variable has `_` in place of the dots in the config's name.
fn set_topic_default(table: &mut Table, name: &str, text: &str) -> Result<String, String> {
    let name = name.replace('_', ".");
    let section = table.entry(TOPIC_DEFAULTS).or_insert_with(|| Value::Table(Table::new()));
    let section = section.as_table_mut().ok_or("`topic_defaults` is not a section in the file")?;
    section.insert(name.clone(), Value::String(text.to_owned()));
    Ok(join(TOPIC_DEFAULTS, &name))
}

/// Sets the key `name` in the section that the path `sections` leads to, and returns its full key.
fn set_setting(
    table: &mut Table,
    schema: &Table,
    sections: &[String],
    name: &str,
    text: &str,
) -> Result<String, String> {
    let top_level = Section { full_key: String::new(), table, schema };
    let section = top_level.descend(sections)?;

    let key = join(&section.full_key, name);
    let Some(sample) = section.schema.get(name) else {
        return Err(format!("`{key}` is not a setting{}", suggest_key(&section.full_key, name, section.schema)));
    };
    let value = parse_value(sample, text).map_err(|requirement| format!("`{key}` {requirement}, not {text:?}"))?;
    section.table.insert(name.to_owned(), value);
    Ok(key)
}

/// A section of the file, with the part of the schema that describes it.
struct Section<'a> {
    full_key: String,
    table: &'a mut Table,
    schema: &'a Table,
}

impl Section<'_> {
    /// Returns the section at `path` below this one. Sections that the file lacks are created on the way.
    fn descend(self, path: &[String]) -> Result<Self, String> {
        let [name, after_name @ ..] = path else { return Ok(self) };
        let key = join(&self.full_key, name);

        match expected_entry(self.schema, name) {
            ExpectedEntry::Section(schema) => {
                let entry = self.table.entry(name).or_insert_with(|| Value::Table(Table::new()));
                let table = entry.as_table_mut().ok_or_else(|| format!("`{key}` is not a section in the file"))?;
                Self { full_key: key, table, schema }.descend(after_name)
            }
            ExpectedEntry::SectionList(schema) => {
                let Some(index) = after_name.first().and_then(|index| index.parse::<usize>().ok()) else {
                    return Err(format!("`{key}` must be followed by an index, as in {name}__0__name"));
                };
                let after_index = &after_name[1..];

                let list = self.table.entry(name).or_insert_with(|| Value::Array(Vec::new()));
                let table = get_or_append_section(list, &key, index)?;
                Self { full_key: format!("{key}.{index}"), table, schema }.descend(after_index)
            }
            ExpectedEntry::Setting | ExpectedEntry::Unknown => {
                Err(format!("`{key}` is not a section{}", suggest_key(&self.full_key, name, self.schema)))
            }
        }
    }
}

/// The section at `index` in the list with the full key `key`. An index just past the end appends an empty section.
fn get_or_append_section<'a>(list: &'a mut Value, key: &str, index: usize) -> Result<&'a mut Table, String> {
    let items = list.as_array_mut().ok_or_else(|| format!("`{key}` is not a list in the file"))?;
    if index == items.len() {
        items.push(Value::Table(Table::new()));
    }

    let next_index = items.len();
    let item = items.get_mut(index).and_then(Value::as_table_mut);
    item.ok_or_else(|| format!("`{key}.{index}` does not exist; the next index is {next_index}"))
}

/// Converts a variable's text to the type of the setting's sample value.
fn parse_value(sample: &Value, text: &str) -> Result<Value, &'static str> {
    match sample {
        Value::Integer(_) => text.trim().parse().map(Value::Integer).map_err(|_| "must be an integer"),
        Value::Boolean(_) => text.trim().parse().map(Value::Boolean).map_err(|_| "must be true or false"),
        Value::Array(_) if section_of_list(sample).is_none() => parse_list(text),
        Value::Array(_) | Value::Table(_) => Err("is a section and needs one variable for each of its keys"),
        _ => Ok(Value::String(text.to_owned())),
    }
}

/// Parses `a,b`, or the JSON form `["a","b"]`, whose items may contain commas.
fn parse_list(text: &str) -> Result<Value, &'static str> {
    if text.starts_with("[\"") || text == "[]" {
        return text.parse().map_err(|_| "must be items with commas between them, or a list as in JSON");
    }

    let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
    Ok(Value::Array(items.map(Value::from).collect()))
}
