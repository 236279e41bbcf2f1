//! Whether Terraform was started to destroy resources, or to replace schemas.
//!
//! Before Terraform plans a destruction or a replacement, it plans an ordinary update, and stops if that plan has an error.
//! An incompatible schema should be no error then, since the update is never applied. The plugin protocol does not mark such a
//! plan, so the provider reads Terraform's command line.

use std::process::Command;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunKind {
    Normal,
    /// `-replace` names some `lockgate_schema`. Which one is unknown, since a provider is not told the addresses of its resources.
    Replace,
    Destroy,
}

impl RunKind {
    /// The kind of run of the Terraform process that has started the provider. `Normal` if its command line cannot be read.
    pub(super) fn of_terraform() -> Self {
        let mut parts = Vec::new();
        if let Some(command_line) = parent_command_line() {
            parts.push(command_line);
        }
        for name in ["TF_CLI_ARGS", "TF_CLI_ARGS_plan", "TF_CLI_ARGS_apply"] {
            if let Ok(arguments) = std::env::var(name) {
                parts.push(arguments);
            }
        }

        // `/proc` separates arguments with NUL bytes; `ps` and the variables use spaces. The first word is the program's name.
        let line = parts.join(" ");
        Self::of_arguments(line.split(['\0', ' ']).skip(1))
    }

    fn of_arguments<'a>(arguments: impl Iterator<Item = &'a str>) -> Self {
        let arguments: Vec<_> = arguments.collect();
        let command = arguments.iter().find(|argument| !argument.starts_with('-'));
        let has_destroy_option =
            arguments.iter().any(|argument| matches!(option_name(argument), Some("destroy" | "destroy=true")));
        if command == Some(&"destroy") || has_destroy_option {
            return Self::Destroy;
        }

        // The option is written either as `-replace ADDRESS` or as `-replace=ADDRESS`.
        for (index, argument) in arguments.iter().enumerate() {
            let address = match option_name(argument) {
                Some("replace") => arguments.get(index + 1).copied(),
                Some(option) => option.strip_prefix("replace="),
                None => None,
            };
            if address.is_some_and(|address| address.contains("lockgate_schema.")) {
                return Self::Replace;
            }
        }
        Self::Normal
    }
}

/// An option without its leading dashes, but with its `=value` if it has one. `None` if the argument is not an option.
fn option_name(argument: &str) -> Option<&str> {
    if argument.starts_with('-') { Some(argument.trim_start_matches('-')) } else { None }
}

fn parent_command_line() -> Option<String> {
    let parent = std::os::unix::process::parent_id().to_string();
    let line = match std::fs::read(format!("/proc/{parent}/cmdline")) {
        Ok(line) => line,
        // macOS has no /proc.
        Err(_) => Command::new("ps").args(["-ww", "-o", "args=", "-p", &parent]).output().ok()?.stdout,
    };
    Some(String::from_utf8_lossy(&line).trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_shows_destroy_and_replace() {
        for (line, kind) in [
            ("apply -auto-approve", RunKind::Normal),
            ("plan -out destroy", RunKind::Normal),
            ("plan -destroy=false", RunKind::Normal),
            ("apply -replace=lockgate_topic.a -target=lockgate_schema.a", RunKind::Normal),
            ("-chdir=prod destroy", RunKind::Destroy),
            ("plan -destroy", RunKind::Destroy),
            ("apply --destroy=true", RunKind::Destroy),
            ("apply -replace=module.a.lockgate_schema.b[0]", RunKind::Replace),
            ("plan -replace lockgate_schema.a", RunKind::Replace),
        ] {
            assert_eq!(RunKind::of_arguments(line.split(' ')), kind, "{line}");
        }
    }
}
