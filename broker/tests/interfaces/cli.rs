//! Commands, flags and arguments, from the command tree.

use clap::{Arg, ArgAction, Command};
use lockgate_client::admin::{AclOperation, AclPatternType, AclResourceType};

/// Every entry of the tree.
pub(crate) fn entries() -> Vec<String> {
    let mut found = Vec::new();
    describe(&lockgate::cli::command(), "lockgate", &mut found);
    found.extend(AclOperation::ALL.iter().map(|value| format!("operation {value}")));
    found.extend(AclResourceType::ALL.iter().map(|value| format!("resource type {value}")));
    found.extend(AclPatternType::ALL.iter().map(|value| format!("pattern type {value}")));
    found
}

fn describe(command: &Command, path: &str, found: &mut Vec<String>) {
    found.push(path.to_owned());
    // Arguments without a flag are identified by their position.
    for (index, arg) in command.get_positionals().enumerate() {
        found.push(format!("{path} argument-{index}"));
        found.extend(facts(arg).into_iter().map(|fact| format!("{path} argument-{index} {fact}")));
    }
    for arg in command.get_arguments() {
        for name in names(arg) {
            found.push(format!("{path} {name}"));
            found.extend(facts(arg).into_iter().map(|fact| format!("{path} {name} {fact}")));
            for other in command.get_arg_conflicts_with(arg) {
                found.extend(names(other).first().map(|other| format!("{path} {name} excludes {other}")));
            }
        }
    }
    // The required ones are only counted, because an option may get another name beside its old one.
    let required = command.get_arguments().filter(|arg| arg.is_required_set()).count();
    found.extend((1..=required).map(|count| format!("{path} requires {count} arguments or options")));
    if command.get_groups().any(|group| group.is_required_set()) {
        found.push(format!("{path} requires one of several options"));
    }
    for sub in command.get_subcommands() {
        for name in std::iter::once(sub.get_name()).chain(sub.get_all_aliases()) {
            describe(sub, &format!("{path} {name}"), found);
        }
    }
}

/// What an option is called on the command line, aliases included.
fn names(arg: &Arg) -> Vec<String> {
    let long = arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default());
    let short = arg.get_short().into_iter().chain(arg.get_all_short_aliases().unwrap_or_default());
    long.map(|name| format!("--{name}")).chain(short.map(|name| format!("-{name}"))).collect()
}

fn facts(arg: &Arg) -> Vec<String> {
    let takes_value = arg.get_action().takes_values();
    let mut facts = vec![if takes_value { "takes a value" } else { "takes no value" }.to_owned()];
    if matches!(arg.get_action(), ArgAction::Append) {
        facts.push("may be repeated".to_owned());
    }
    if let Some(delimiter) = arg.get_value_delimiter() {
        facts.push(format!("takes several values with {delimiter:?} between them"));
    }
    if takes_value {
        let defaults = arg.get_default_values().iter().map(|value| value.to_string_lossy());
        facts.extend(defaults.map(|value| format!("defaults to {value:?}")));
        facts.extend(arg.get_possible_values().iter().map(|value| format!("accepts {}", value.get_name())));
    }
    facts
}
