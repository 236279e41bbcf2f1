//! Whether Terraform was started to destroy or replace schemas.
//!
//! Before either, it plans an ordinary update and stops at its errors. The protocol does not tell that plan from any other, so only
//! Terraform's command line shows that an incompatible schema will not be registered as a new version.

use std::process::Command;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunKind {
    Normal,
    /// `-replace` names a `lockgate_schema`. A provider does not know the addresses of its resources.
    Replace,
    Destroy,
}

impl RunKind {
    /// The kind of run of the Terraform process that has started the provider. `Normal` if its command line cannot be read.
    pub(super) fn of_terraform() -> Self {
        let variables = ["TF_CLI_ARGS", "TF_CLI_ARGS_plan", "TF_CLI_ARGS_apply"];
        let added = variables.into_iter().filter_map(|name| std::env::var(name).ok());
        let line = parent_command_line().into_iter().chain(added).collect::<Vec<_>>().join(" ");
        Self::of_arguments(line.split(['\0', ' ']).skip(1))
    }

    fn of_arguments<'a>(arguments: impl Iterator<Item = &'a str>) -> Self {
        let arguments: Vec<_> = arguments.collect();
        let command = arguments.iter().find(|argument| !argument.starts_with('-'));
        let option = |argument: &'a str| argument.strip_prefix('-').map_or("", |rest| rest.trim_start_matches('-'));
        let is_destroy = |argument: &&'a str| matches!(option(argument), "destroy" | "destroy=true");
        if command == Some(&"destroy") || arguments.iter().any(is_destroy) {
            return Self::Destroy;
        }
        let mut replaced = arguments.iter().enumerate().filter_map(|(index, argument)| match option(argument) {
            "replace" => arguments.get(index + 1).copied(),
            option => option.strip_prefix("replace="),
        });
        if replaced.any(|address| address.contains("lockgate_schema.")) { Self::Replace } else { Self::Normal }
    }
}

fn parent_command_line() -> Option<String> {
    let parent = std::os::unix::process::parent_id().to_string();
    // macOS has no /proc.
    let ask_ps =
        |_| Command::new("ps").args(["-ww", "-o", "args=", "-p", &parent]).output().map(|output| output.stdout);
    let line = std::fs::read(format!("/proc/{parent}/cmdline")).or_else(ask_ps).ok()?;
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
